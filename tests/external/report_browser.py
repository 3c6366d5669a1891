#!/usr/bin/env python3
"""The page of `vmemkv-bench report` in a real browser: a loss is shown, reasons and cells point at each
other, the switches work, it fits a phone, both colour schemes work, and it asks nothing of any network.

usage: report_browser.py BINARY WORK_DIR [--screenshots DIR]

Needs the package `selenium`, and `chromium` and `chromedriver` on PATH (Debian: chromium, chromium-driver).
"""

import argparse
import base64
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from selenium import webdriver
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import WebDriverWait

TIMEOUT_S = 30
LOST = "get-hit-zipf 1kb-ltm"
# Text that would become an element if the page took it for markup.
MARKUP = "</script><b id='planted'>killed</b>"
FLAGS = """--headless=new --disable-gpu --disable-quic --no-first-run --disable-background-networking
--disable-component-update --disable-sync --window-size=1400,1000"""


def check(condition, what):
    if not condition:
        raise AssertionError(what)


def store(name, rate, more=None):
    """A store as in the results file, `name` with its configuration."""
    kind, config = name.split(":")
    median_round = {
        "scenario": "1kb-mem", "workload": "insert", "flavour": "seed", "store": name, "store_version": "1",
        "threads": 2, "records": 1000, "ops_per_s": rate, "p50_us": 1.5, "p99_us": 20.0, "p999_us": 300.0,
        "cpu_s": 1.0, "device_reads": 7, "peak_rss_bytes": 1 << 30, "verified": True, "operations": 1000,
        "seconds": 5.0, "loaded_records": 1000, "touch": "line", "latency_samples": 1000,
        "device_read_bytes": 4096, "device_reads_source": "device", "syncs": 10, **(more or {}),
    }
    return {
        "store": kind, "config": config, "version": "1.0", "ops_per_s": rate,
        "rounds": [0.9 * rate, rate, 1.1 * rate], "verified": True, "median_round": median_round,
    }


def origin(command):
    return {"commit": "0123abc", "measured_at": "2026-01-02T03:04:05Z", "command": command, "environment": 0}


def cell(place, flavour, threads, stores):
    workload, scenario = place.split()
    return {
        "scenario": scenario, "workload": workload, "flavour": flavour, "threads": threads, "records": 1000,
        "seconds": 30.0 if workload == "ycsb-e" else 5.0, "stores": stores,
        **origin(f"vmemkv-bench compare --scenario {scenario} --workload {workload}"),
    }


def results(mglru):
    """Wins, one loss, a store that failed, and most of the matrix missing."""
    events = [("reorganize", 5.0, 0.7), ("checkpoint", 10.2, 1.5), ("checkpoint", 25.0, 0.4)]
    events = [*events, ("organic-merge", 17.0, 0.3)]
    ran = {
        "timeline": [1000 + 50 * (second % 7) for second in range(31)],
        "events": [{"event": event, "began_s": began, "took_s": took} for event, began, took in events],
    }
    limited = {
        "memory_limit_bytes": 512 << 20, "memory_peak_bytes": 499 << 20, "swap_peak_bytes": 3 << 20,
        "swap_file_bytes": 64 << 20, "cgroup": "v2",
    }
    wins = [store("vmemkv:inline", 3000.0), store("vmemkv:bf", 2990.0), store("lmdb:tuned", 1000.0)]
    failed = {**store("rocksdb:seed", 1.0), "ops_per_s": None, "rounds": [], "failure": MARKUP}
    del failed["median_round"]
    job = {
        "job": "checkpoint", "scenario": "mem", "duration_s": 1.25, "window_s": 5.0, "work_bytes": 1 << 29,
        "insert_loss_pct": 12.5, "update_loss_pct": 3.0, "scan_loss_pct": -1.0,
    }
    splits = {
        "splits": 70, "pause_p50_ms": 0.01, "pause_p999_ms": 1.5, "pause_max_ms": 4.0,
        "insert_ops_per_s": 50000.0, "insert_loss_pct": 8.0,
    }
    etcd = {"target": "etcd", "op": "get", "value_bytes": 100, "ops_per_s": 100.0, "p50_us": 1.0, "p99_us": 2.0}
    service = {**etcd, "target": "vmemkv", "ops_per_s": 725.0, "others": [etcd], "ratios": [7.25]}
    return {
        "format": 1,
        "environments": [{
            "cpu": "Example CPU", "cpus": 2, "memory_bytes": 8 << 30, "kernel": "Linux 6", "huge_pages": "madvise",
            "mglru": mglru, "swap_bytes": 0, "file_system": "ext4", "device": "disk", "cgroup": "v2",
        }],
        "cells": [
            cell("insert 1kb-mem", "seed", 32, [*wins, failed]),
            cell("insert 1kb-ltm", "seed", 32, wins),
            cell(LOST, "seed", 32, [store("vmemkv:inline", 500.0, limited), store("rocksdb:tuned", 1000.0)]),
            cell("ycsb-e 1kb-mem", "seed", 32, [
                store("vmemkv:inline", 1100.0, ran), store("rocksdb:seed", 700.0, {"timeline": [700] * 31}),
            ]),
            cell("insert 1kb-mem", "seed", 2, wins),
            cell("delete 8b-mem", "field", 2, wins),
        ],
        "others": [
            {"name": "jobs", "result": {"jobs": [job]}, **origin("vmemkv-bench jobs")},
            {"name": "splits", "result": splits, **origin("vmemkv-bench splits")},
            {"name": "service get 100 vmemkv+etcd", "result": service, **origin("vmemkv-bench service")},
        ],
    }


class Page:
    """The page in the browser."""

    def __init__(self, browser):
        self.browser = browser

    def run(self, script, *arguments):
        return self.browser.execute_script(script, *arguments)

    def find(self, selector):
        found = self.browser.find_element(By.CSS_SELECTOR, selector)
        self.run("arguments[0].scrollIntoView({block: 'center'})", found)
        return found

    def wait(self, script, what):
        WebDriverWait(self.browser, TIMEOUT_S).until(lambda _: self.run(script), what)

    def cells(self, selector):
        """The places of the matrix that the selector finds."""
        return set(self.run(
            "return [...document.querySelectorAll(arguments[0])].map((cell) => cell.dataset.cell)", selector))

    def choose(self, name, value):
        label = f"//label[input[@name='{name}'][@value='{value}']]"
        found = self.browser.find_element(By.XPATH, label)
        self.run("arguments[0].scrollIntoView({block: 'center'})", found)
        found.click()

    def background(self):
        return self.run("return getComputedStyle(document.body).backgroundColor")

    def emulate(self, scheme):
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def resize(self, width, height):
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        self.wait(f"return innerWidth === {width}", "the new size")

    def save(self, path):
        """All of the page, as an image."""
        self.run("scrollTo(0, 0)")
        width, height = self.run("return [innerWidth, document.documentElement.scrollHeight]")
        clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
        options = {"format": "png", "captureBeyondViewport": True, "clip": clip}
        image = self.browser.execute_cdp_cmd("Page.captureScreenshot", options)
        path.write_bytes(base64.b64decode(image["data"]))


def check_content(page):
    text = page.find(f"[data-cell='{LOST}']").text
    check("LOSE" in text and "0.50x" in text and "rocksdb:tuned" in text, f"the loss: {text!r}")
    check("0.50x" in page.find("#losses").text, "the loss is not in the summary")
    check("killed" in page.find("#losses").text, "a rival that failed is not in the summary")
    check("a file of 64 MiB" in page.find("#machines").text, "the swap file is not named")
    check("not here" not in page.find("#legend").text, "the multi-generational LRU is on")
    check("not measured" in page.find("[data-cell='delete 64kb-ltm']").text, "a gap is not named")
    check("12.5 %" in page.find("[data-result='jobs']").text, "no background job")
    check("7.25x" in page.find("[data-result='service']").text, "no service")
    check("not measured" in page.find("[data-result='recovery']").text, "a missing result is not named")
    check(not page.run("return document.getElementById('planted')"), "text became an element")
    check(page.run("return performance.getEntriesByType('resource').length") == 0, "something was fetched")


def check_reasons(page):
    """Every cell larger than memory has R8 on a machine with the multi-generational LRU."""
    having = page.cells("#matrix td[data-reasons~=R8]")
    check(having == {"insert 1kb-ltm", LOST}, f"cells with R8: {having}")
    button = page.find("#legend li[data-reason=R8] button")
    ActionChains(page.browser).move_to_element(button).perform()
    check(page.cells("#matrix td.lit") == having, "pointing at a reason does not mark its cells")
    check(not having & page.cells("#matrix td.dim"), "a cell of the reason is dim")
    ActionChains(page.browser).move_to_element(page.find("h1")).perform()
    check(not page.cells("#matrix td.lit"), "cells stay marked")
    ActionChains(page.browser).move_to_element(page.find("#legend button[data-reason=C5]")).perform()
    check(page.cells("#matrix td.lit") == having, "pointing at a concept does not mark the cells of its reasons")
    ActionChains(page.browser).move_to_element(page.find("h1")).perform()
    # By keyboard, from the reason behind it.
    page.run("document.querySelector('#legend li[data-reason=R9] button').focus()")
    ActionChains(page.browser).key_down(Keys.SHIFT).send_keys(Keys.TAB).key_up(Keys.SHIFT).perform()
    check(page.cells("#matrix td.lit") == having, "the focus on a reason does not mark its cells")
    page.run("document.activeElement.blur()")
    ActionChains(page.browser).move_to_element(page.find(f"[data-cell='{LOST}'] .badge")).perform()
    lit = page.run("return [...document.querySelectorAll('#legend li.lit')].map((one) => one.dataset.reason)")
    reasons = page.run(f"return document.querySelector(\"[data-cell='{LOST}']\").dataset.reasons.split(' ')")
    check(lit == reasons, f"the cell marks {lit} instead of {reasons}")


def check_details(page):
    page.find(f"[data-cell='{LOST}'] .open").click()
    text = page.browser.find_element(By.ID, "cell").text
    check("--workload get-hit-zipf" in text and "300.0 us" in text, f"behind the cell: {text!r}")
    check(all(f"{figure} MiB" in text for figure in (512, 499, 3)), f"no limit, peak and swap: {text!r}")
    ActionChains(page.browser).send_keys(Keys.ESCAPE).perform()
    page.wait("return !document.getElementById('cell').open", "the end of the dialog")


def check_charts(page):
    page.wait("""
        const charts = [...document.querySelectorAll(".canvas canvas")];
        return charts.length > 0 && charts.every((chart) => chart.width > 0 && chart.height > 0
            && chart.getContext("2d").getImageData(0, 0, chart.width, chart.height).data.some((value) => value > 0));
        """, "charts with something in them")
    ActionChains(page.browser).move_to_element(page.find("#timeline-charts .u-over")).perform()
    page.wait("return document.getElementById('tip').textContent.includes('Second ')", "figures at the pointer")


def check_switches(page):
    measured = "#matrix td:not(.none)"
    check(len(page.cells(measured)) == 4, "it does not open at 32 threads")
    page.choose("threads", 2)
    check(page.cells(measured) == {"insert 1kb-mem"}, "the threads change nothing")
    page.choose("flavour", "field")
    check(page.cells(measured) == {"delete 8b-mem"}, "the flavour changes nothing")
    page.choose("flavour", "seed")
    page.choose("threads", 32)


def check_schemes(page):
    page.emulate("light")
    light = page.background()
    page.emulate("dark")
    dark = page.background()
    check(light != dark, "the page does not follow the scheme")
    page.choose("scheme", "light")
    check(page.background() == light, "the switch does not make it light")
    page.emulate("light")
    page.choose("scheme", "dark")
    check(page.background() == dark, "the switch does not make it dark")
    page.choose("scheme", "auto")


def check_phone(page):
    page.resize(390, 844)
    page.wait("return document.documentElement.scrollWidth <= innerWidth", "a page as wide as the phone")
    check_charts(page)


def start_browser(profile):
    programs = {name: shutil.which(name) for name in ("chromium", "chromedriver")}
    missing = [name for name, path in programs.items() if path is None]
    if missing:
        raise SystemExit(f"not on PATH: {', '.join(missing)} (Debian: chromium, chromium-driver)")
    options = webdriver.ChromeOptions()
    options.binary_location = programs["chromium"]
    for flag in [*FLAGS.split(), f"--user-data-dir={profile}"]:
        options.add_argument(flag)
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    return webdriver.Chrome(options=options, service=webdriver.ChromeService(programs["chromedriver"]))


def report(binary, folder, mglru):
    """Makes the page of a machine with that state of the multi-generational LRU; its address."""
    source, page = folder / f"{mglru}.json", folder / f"{mglru}.html"
    source.write_text(json.dumps(results(mglru)))
    subprocess.run([binary.resolve(), "report", source, "--out", page], check=True)
    return page.as_uri()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("work_dir", type=Path)
    parser.add_argument("--screenshots", type=Path)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=arguments.work_dir, ignore_cleanup_errors=True) as name:
        folder = Path(name).resolve()
        browser = start_browser(folder / "profile")
        try:
            page = Page(browser)
            page.emulate("light")
            browser.get(report(arguments.binary, folder, "on"))
            for step in (check_content, check_reasons, check_details, check_charts, check_switches, check_schemes):
                step(page)
            if arguments.screenshots:
                arguments.screenshots.mkdir(parents=True, exist_ok=True)
                for scheme in ("light", "dark"):
                    page.emulate(scheme)
                    page.save(arguments.screenshots / f"{scheme}.png")
                page.emulate("light")
            check_phone(page)
            if arguments.screenshots:
                page.save(arguments.screenshots / "phone.png")
            browser.get(report(arguments.binary, folder, "absent"))
            check("not here" in page.find("#legend li[data-reason=R8]").text, "R8 on a kernel without it")
            errors = [entry["message"] for entry in browser.get_log("browser") if entry["level"] == "SEVERE"]
            check(not errors, f"errors of the page: {errors}")
        finally:
            browser.quit()
    print("report in a browser: passed")


if __name__ == "__main__":
    main()
