//! What a comparison may keep on the disk. Pure.
//!
//! Invariant: corpora, swap file, copies and a job's room stay within the budget, unless the least that a cell needs is more,
//! or a window leaves more than those before it. A [`DiskWarning`] tells of both. What a window frees before it closes is not seen.

/// For all data of a comparison, unless `--disk-bytes` says otherwise.
pub(crate) const BUDGET_BYTES: u64 = 40 << 30;

/// What takes space.
#[derive(Clone, Debug)]
pub(super) struct DiskBudget {
    /// What all of it may take.
    pub(super) budget_bytes: u64,
    /// Of all corpora, each counted once.
    pub(super) corpora_bytes: u64,
    /// Of the swap file that is made for the windows.
    pub(super) swap_bytes: u64,
    /// What a job before a window may write before it frees anything. One store does its job at a time.
    pub(super) job_bytes: u64,
    /// Of the copy of each store that needs one, with what its windows have added.
    pub(super) copies_bytes: Vec<u64>,
    /// False where a copy is only read, and so is made once for all rounds.
    pub(super) may_drop_copies: bool,
}

impl DiskBudget {
    /// What is left for copies.
    pub(super) fn room_bytes(&self) -> u64 {
        self.budget_bytes.saturating_sub(self.fixed_bytes())
    }

    /// Whether all copies may stay from one window to the next.
    pub(super) fn keeps_copies(&self) -> bool {
        self.copies_bytes.iter().sum::<u64>() <= self.room_bytes()
    }

    /// What it takes with as few copies at a time as can be.
    pub(super) fn least_bytes(&self) -> u64 {
        let copies = self.copies_bytes.iter().copied();
        let bytes = if self.may_drop_copies { copies.max().unwrap_or(0) } else { copies.sum() };
        self.total_bytes(bytes)
    }

    /// What it takes with copies of so many bytes.
    pub(super) fn total_bytes(&self, copies_bytes: u64) -> u64 {
        self.fixed_bytes().saturating_add(copies_bytes)
    }

    fn fixed_bytes(&self) -> u64 {
        self.corpora_bytes.saturating_add(self.swap_bytes).saturating_add(self.job_bytes)
    }
}

/// What the user is told of a cell that passes the budget.
pub(super) struct DiskWarning {
    silent_up_to_bytes: u64,
}

impl DiskWarning {
    /// Of a cell of which nothing was told yet.
    pub(super) fn beyond(budget_bytes: u64) -> Self {
        Self { silent_up_to_bytes: budget_bytes }
    }

    /// The words for a cell that takes `bytes`; none within the budget, or within a GiB of what was told.
    pub(super) fn of(&mut self, bytes: u64) -> Option<String> {
        const GIB: u64 = 1 << 30;
        if bytes <= self.silent_up_to_bytes {
            return None;
        }
        self.silent_up_to_bytes = bytes.saturating_add(GIB);
        Some(format!(
            "this cell takes {:.1} GiB of disk, more than --disk-bytes; fewer --stores or --records, \
             or a smaller --swap-bytes, take less",
            bytes as f64 / GIB as f64
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(corpora_gib: u64, swap_gib: u64, copies_gib: &[u64]) -> DiskBudget {
        DiskBudget {
            budget_bytes: BUDGET_BYTES,
            corpora_bytes: corpora_gib << 30,
            swap_bytes: swap_gib << 30,
            job_bytes: 0,
            copies_bytes: copies_gib.iter().map(|gib| gib << 30).collect(),
            may_drop_copies: true,
        }
    }

    #[test]
    fn the_swap_file_takes_room_from_the_copies() {
        assert!(budget(20, 0, &[12, 8]).keeps_copies());
        assert!(!budget(20, 1, &[12, 8]).keeps_copies());
        assert_eq!(budget(23, 8, &[]).room_bytes(), 9 << 30);
        assert_eq!(budget(39, 8, &[]).room_bytes(), 0);
    }

    #[test]
    fn a_job_takes_room_from_the_copies() {
        let without = budget(22, 1, &[5, 8]);
        let with = DiskBudget { job_bytes: 8 << 30, ..without.clone() };
        assert!(without.keeps_copies() && !with.keeps_copies());
        assert_eq!((with.room_bytes(), with.least_bytes()), (9 << 30, 39 << 30));
    }

    #[test]
    fn the_least_has_the_largest_copy_or_all_that_must_stay() {
        let read_only = DiskBudget { may_drop_copies: false, ..budget(31, 1, &[4, 8, 5]) };
        assert_eq!(read_only.least_bytes(), 49 << 30);
        assert_eq!(budget(31, 1, &[4, 8, 5]).least_bytes(), BUDGET_BYTES);
        assert_eq!(budget(39, 8, &[]).least_bytes(), 47 << 30);
    }

    #[test]
    fn the_user_is_told_when_the_budget_is_passed_and_again_a_gib_further() {
        let mut warning = DiskWarning::beyond(BUDGET_BYTES);
        assert_eq!(warning.of(BUDGET_BYTES), None);
        assert!(warning.of(BUDGET_BYTES + 1).is_some());
        assert_eq!(warning.of(41 << 30), None);
        let words = warning.of(budget(31, 1, &[]).total_bytes(27 << 29)).expect("a warning");
        assert!(words.starts_with("this cell takes 45.5 GiB of disk"), "{words}");
    }
}
