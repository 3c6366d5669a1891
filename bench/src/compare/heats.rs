//! Which stores of a round take [turns](crate::turns) with each other. Pure.
//!
//! Invariants: each store is in one heat; a heat fits into memory and onto the disk, or is one store; ours is in the
//! first, with the rivals that were fastest so far, since those decide the ratio; its variants come last.

/// Memory and disk, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Room {
    pub(super) memory_bytes: u64,
    pub(super) disk_bytes: u64,
}

/// A store that is to be measured.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// 0 is ours.
    pub(super) number: usize,
    pub(super) is_rival: bool,
    /// In the rounds so far; 0 before the first.
    pub(super) ops_per_s: f64,
    pub(super) needs: Room,
}

/// The numbers of the stores, heat by heat.
pub(super) fn heats(mut entries: Vec<Entry>, room: Room) -> Vec<Vec<usize>> {
    let kind = |entry: &Entry| (entry.number != 0, !entry.is_rival);
    entries.sort_by(|a, b| kind(a).cmp(&kind(b)).then(b.ops_per_s.total_cmp(&a.ops_per_s)));
    let (mut heats, mut used) = (Vec::<Vec<usize>>::new(), Room::default());
    for Entry { number, needs, .. } in entries {
        used.memory_bytes += needs.memory_bytes;
        used.disk_bytes += needs.disk_bytes;
        let fits = used.memory_bytes <= room.memory_bytes && used.disk_bytes <= room.disk_bytes;
        if let Some(heat) = heats.last_mut().filter(|_| fits) {
            heat.push(number);
        } else {
            heats.push(vec![number]);
            used = needs;
        }
    }
    heats
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ours_is_beside_the_fastest_rivals_that_there_is_room_for() {
        let needs = Room { memory_bytes: 10, disk_bytes: 100 };
        let within = |memory_bytes, disk_bytes| {
            let stores = [(false, 1.0), (false, 20.0), (true, 2.0), (true, 9.0)];
            let entries = stores.into_iter().enumerate().map(|(number, (is_rival, ops_per_s))| {
                Entry { number, is_rival, ops_per_s, needs }
            });
            heats(entries.collect(), Room { memory_bytes, disk_bytes })
        };
        assert_eq!(within(40, 400), [[0, 3, 2, 1]]);
        assert_eq!(within(29, 400), [[0, 3], [2, 1]]);
        assert_eq!(within(40, 300), [&[0, 3, 2][..], &[1]]);
        assert_eq!(within(0, 0), [[0], [3], [2], [1]]);
    }
}
