//! What the control groups of this process and the machine say of memory: how much it may take, and whether some is free.
//!
//! Invariants: pure functions of the texts that the kernel shows, which are handed in; a limit
//! that cannot be read is none; under one whose use cannot be read no memory is free.

use std::path::{Path, PathBuf};

/// Where the groups are mounted.
const V2: &str = "/sys/fs/cgroup";
const V1: &str = "/sys/fs/cgroup/memory";
/// The file with the limit of a group of version 1.
const V1_LIMIT: &str = "memory.limit_in_bytes";
/// A group is full with no more than this part of its limit left: the kernel evicts only at the limit.
const GROUP_LEFT_ONE_IN: u64 = 32;
/// The same for the machine: of a small one the kernel keeps several percent free.
const MACHINE_LEFT_ONE_IN: u64 = 8;

/// Reads a file of the kernel; `None` when there is none.
type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// The memory that this process may take: the least of its control groups (v1 or v2) and the machine. `None` when the
/// system does not say.
pub fn memory_limit_bytes() -> Option<u64> {
    process_limit(&read_text)
}

/// Whether the page cache can grow for this process without pushing anything out. It reads some files of the kernel.
pub(crate) fn has_free_memory() -> bool {
    is_memory_free(&read_text)
}

fn read_text(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

/// The least of all limits in bytes; `None` when nothing limits.
fn process_limit(read: Read<'_>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| bytes_of(&text, "MemTotal:"));
    group_limits(read).into_iter().map(|(_, bytes)| bytes).chain(machine).min()
}

fn is_memory_free(read: Read<'_>) -> bool {
    let machine = read(Path::new("/proc/meminfo")).unwrap_or_default();
    let [Some(total), Some(free)] = ["MemTotal:", "MemFree:"].map(|name| bytes_of(&machine, name))
    else {
        return false;
    };
    let has_some_left = |(file, limit): &(PathBuf, u64)| {
        let is_v1 = file.ends_with(V1_LIMIT);
        let usage = if is_v1 { "memory.usage_in_bytes" } else { "memory.current" };
        let used = read(&file.with_file_name(usage)).and_then(|text| text.trim().parse().ok());
        used.is_some_and(|used| limit.saturating_sub(used) > limit / GROUP_LEFT_ONE_IN)
    };
    free > total / MACHINE_LEFT_ONE_IN
        && group_limits(read).iter().filter(|(_, limit)| *limit < total).all(has_some_left)
}

/// The limits of the groups of this process in bytes, each with its file.
fn group_limits(read: Read<'_>) -> Vec<(PathBuf, u64)> {
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let with_limit = |file: PathBuf| limit(&read(&file)?).map(|bytes| (file, bytes));
    groups.lines().flat_map(limit_files).filter_map(with_limit).collect()
}

/// The files with the limits of a group and of all groups around it; for a line of
/// `/proc/self/cgroup`.
///
/// In a container the path may be one of the host's, of which only the root is to be seen: that is
/// the container's own group then, so the root is always among them.
fn limit_files(line: &str) -> Vec<PathBuf> {
    let mut parts = line.splitn(3, ':');
    let (Some(_), Some(controllers), Some(path)) = (parts.next(), parts.next(), parts.next())
    else {
        return Vec::new();
    };
    let (mount, files): (_, &[&str]) = if controllers.is_empty() {
        (V2, &["memory.max", "memory.high"])
    } else if controllers.split(',').any(|controller| controller == "memory") {
        (V1, &[V1_LIMIT])
    } else {
        return Vec::new();
    };
    let group = Path::new(mount).join(path.trim_start_matches('/'));
    let around = group.ancestors().take_while(|group| group.starts_with(mount));
    around.flat_map(|group| files.iter().map(|file| group.join(file))).collect()
}

/// A limit of version 1 or 2. Version 1 says "none" by a number beyond every machine.
fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes > 0)
}

/// A figure of the machine's memory.
fn bytes_of(meminfo: &str, name: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:       1000 kB\nMemFree: 1 kB\n");

    fn reader(files: &[(&str, &str)]) -> impl Fn(&Path) -> Option<String> {
        move |path| {
            let found = files.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        }
    }

    fn found(files: &[(&str, &str)]) -> Option<u64> {
        process_limit(&reader(files))
    }

    #[test]
    fn without_groups_the_machine_counts() {
        assert_eq!(found(&[]), None);
        assert_eq!(found(&[MACHINE]), Some(1_024_000));
        assert_eq!(found(&[MACHINE, ("/proc/self/cgroup", "0::/\n")]), Some(1_024_000));
        for broken in ["", "MemTotal:", "MemTotal: x kB", "MemTotal: 7"] {
            assert_eq!(found(&[("/proc/meminfo", broken)]), None, "{broken}");
        }
    }

    #[test]
    fn version_2_with_groups_in_groups() {
        let own = ("/proc/self/cgroup", "0::/a/b\n");
        let at = |group: &str, file: &str| format!("/sys/fs/cgroup{group}/{file}");
        let (max_b, max_a) = (at("/a/b", "memory.max"), at("/a", "memory.max"));
        let (high_b, root) = (at("/a/b", "memory.high"), at("", "memory.max"));
        assert_eq!(found(&[MACHINE, own, (&max_b, "max\n")]), Some(1_024_000));
        assert_eq!(found(&[MACHINE, own, (&max_b, "5000\n")]), Some(5000));
        // The group around it allows less.
        assert_eq!(found(&[MACHINE, own, (&max_b, "5000\n"), (&max_a, "4000\n")]), Some(4000));
        assert_eq!(found(&[MACHINE, own, (&max_b, "max\n"), (&max_a, "4000\n")]), Some(4000));
        assert_eq!(found(&[MACHINE, own, (&max_b, "5000\n"), (&high_b, "3000\n")]), Some(3000));
        // A container whose own group is what it sees as the root.
        assert_eq!(found(&[MACHINE, own, (&root, "2000\n")]), Some(2000));
        // More than there is.
        assert_eq!(found(&[MACHINE, own, (&max_b, "99999999999\n")]), Some(1_024_000));
    }

    #[test]
    fn version_1_alone_and_beside_version_2() {
        let none = "9223372036854771712\n";
        let own = ("/proc/self/cgroup", "5:cpu,cpuacct:/x\n4:hugetlb,memory:/a/b\n0::/\n");
        let b = "/sys/fs/cgroup/memory/a/b/memory.limit_in_bytes";
        let root = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(found(&[MACHINE, own, (b, none)]), Some(1_024_000));
        assert_eq!(found(&[MACHINE, own, (b, "6000\n"), (root, none)]), Some(6000));
        assert_eq!(found(&[MACHINE, own, (b, none), (root, "5000\n")]), Some(5000));
        // A group of another controller says nothing of memory.
        let cpu = "/sys/fs/cgroup/cpu,cpuacct/x/memory.limit_in_bytes";
        assert_eq!(found(&[MACHINE, own, (cpu, "1\n")]), Some(1_024_000));
    }

    #[test]
    fn odd_lines_are_no_groups() {
        for line in ["", "0", "0:", "0::", "x:memory", ":memory:"] {
            let files = limit_files(line);
            assert!(files.iter().all(|file| file.starts_with(V2)), "{line}: {files:?}");
        }
        // Out of the mount by way of the parent: no file of ours to read, and no panic.
        assert!(limit_files("0::/../../x").iter().all(|file| file.starts_with(V2)));
    }

    #[test]
    fn memory_is_free_while_the_machine_and_every_group_have_a_good_part_left() {
        let is_free = |free_kib: u32, groups: &[(&str, &str)]| {
            let machine =
                format!("MemTotal: 800 kB\nMemFree: {free_kib} kB\nMemAvailable: 700 kB\n");
            let own = ("/proc/self/cgroup", "4:memory:/a\n0::/a/b\n");
            is_memory_free(&reader(&[&[("/proc/meminfo", &*machine), own], groups].concat()))
        };
        assert!(is_free(101, &[]) && !is_free(100, &[]));
        for (limit, used) in [
            ("memory/a/memory.limit_in_bytes", "memory/a/memory.usage_in_bytes"),
            ("a/b/memory.max", "a/b/memory.current"),
            ("a/b/memory.high", "a/b/memory.current"),
            ("a/memory.max", "a/memory.current"),
        ] {
            let (limit, used) = (&*format!("{V2}/{limit}"), &*format!("{V2}/{used}"));
            let with = |used_bytes| [(limit, "3200\n"), (used, used_bytes)];
            assert!(is_free(500, &with("3099\n")), "{limit}");
            assert!(!is_free(100, &with("0\n")), "{limit}: the machine is full");
            for full in ["3100\n", "4000\n", "unknown"] {
                assert!(!is_free(500, &with(full)), "{limit}: {full}");
            }
            for none in ["max\n", "9223372036854771712\n"] {
                assert!(is_free(500, &[(limit, none)]), "{limit}: {none}");
            }
        }
        assert!(!is_memory_free(&reader(&[])), "the system does not say");
    }
}
