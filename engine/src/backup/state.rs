//! What a copy is of: the file `BACKUP` in it, as text.
//!
//! Its lines are a name and numbers: `vmemkv-backup 1` (the format), `node`, `cluster`, `lineage`,
//! `checkpoint <number> <id of the copy>`, `lsn`, then `segment <number> <immutable bytes>` for each of the value log, and
//! `shard <id> <epoch> <revision> <start> <end>` for each that was served, keys in hex, `-` for an end that
//! is open.
//!
//! Invariant: what [`BackupState::encode`] writes, [`BackupState::decode`] reads; whoever asks for the next
//! copy hands back the [front](BackupState::position) of the last one, and need not understand it.

use std::fmt::Write as _;

use crate::types::{KeyRange, Lsn, Revision, ShardId};

/// The name of the file.
pub(super) const STATE: &str = "BACKUP";
const FORMAT: &str = "vmemkv-backup 1";

/// A shard in a copy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BackupShard {
    /// The cluster's id.
    pub id: ShardId,
    /// The epoch under which it was served.
    pub epoch: u64,
    /// The copy has exactly its changes up to this one.
    pub revision: Revision,
    /// The keys.
    pub range: KeyRange,
}

/// What a copy is of.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BackupState {
    /// Drawn at random for each copy; 0 for one of before there were ids.
    pub id: u64,
    /// Whose directory it was.
    pub node_id: u64,
    /// The cluster of that node; 0: none.
    pub cluster_id: u64,
    /// Directories that go on from one copy have different ones: their files differ from then on.
    pub lineage: u64,
    /// The checkpoint that it begins with.
    pub checkpoint: u64,
    /// It has all that was logged below.
    pub lsn: Lsn,
    /// Value segments, each with how much of it never changes.
    pub segments: Vec<(u32, u32)>,
    /// The shards that were served, in key order.
    pub shards: Vec<BackupShard>,
}

impl BackupState {
    /// The content of the file.
    pub fn encode(&self) -> String {
        let mut text = self.position();
        for shard in &self.shards {
            let BackupShard { id, epoch, revision, range } = shard;
            let (start, end) = (hex(&range.start), hex(&range.end));
            // Writing to a string cannot fail.
            let _ = writeln!(text, "shard {id} {epoch} {revision} {start} {end}");
        }
        text
    }

    /// The part of it that the source of the next copy has to know.
    pub fn position(&self) -> String {
        let mut text = format!(
            "{FORMAT}\nnode {}\ncluster {}\nlineage {}\ncheckpoint {} {}\nlsn {}\n",
            self.node_id, self.cluster_id, self.lineage, self.checkpoint, self.id, self.lsn
        );
        for (segment, bytes) in &self.segments {
            let _ = writeln!(text, "segment {segment} {bytes}");
        }
        text
    }

    /// Reads what [`encode`](Self::encode) or [`position`](Self::position) has written.
    pub fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        if lines.next()? != FORMAT {
            return None;
        }
        let mut state = Self::default();
        for line in lines {
            let mut words = line.split(' ');
            let name = words.next()?;
            let mut number = || words.next()?.parse::<u64>().ok();
            match name {
                "node" => state.node_id = number()?,
                "cluster" => state.cluster_id = number()?,
                "lineage" => state.lineage = number()?,
                "checkpoint" => (state.checkpoint, state.id) = (number()?, number().unwrap_or(0)),
                "lsn" => state.lsn = Lsn(number()?),
                "segment" => {
                    let segment = (number()?.try_into().ok()?, number()?.try_into().ok()?);
                    state.segments.push(segment);
                }
                "shard" => {
                    let (id, epoch) = (ShardId(number()?), number()?);
                    let revision = Revision(number()?);
                    let range = KeyRange::new(unhex(words.next()?)?, unhex(words.next()?)?);
                    state.shards.push(BackupShard { id, epoch, revision, range });
                }
                _ => return None,
            }
        }
        Some(state)
    }

    /// How much of a value segment that was born with the checkpoint `birth` is in this copy for good.
    pub(super) fn has_of_segment(&self, segment: u32, birth: u64) -> u32 {
        if birth > self.checkpoint {
            return 0;
        }
        let found = self.segments.binary_search_by_key(&segment, |(number, _)| *number);
        found.map_or(0, |at| self.segments[at].1)
    }
}

fn hex(key: &[u8]) -> String {
    if key.is_empty() {
        return "-".to_owned();
    }
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    if text == "-" {
        return Some(Vec::new());
    }
    if !text.len().is_multiple_of(2) || !text.is_ascii() {
        return None;
    }
    let pairs = (0..text.len()).step_by(2).map(|at| &text[at..at + 2]);
    pairs.map(|pair| u8::from_str_radix(pair, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let shard = |id, start: &[u8], end: &[u8]| BackupShard {
            id: ShardId(id),
            epoch: 3,
            revision: Revision(1 << 60),
            range: KeyRange::new(start, end),
        };
        let state = BackupState {
            id: 6,
            node_id: 7,
            cluster_id: 8,
            lineage: 9,
            checkpoint: 10,
            lsn: Lsn(4096),
            segments: vec![(0, 8192), (4, 4096)],
            shards: vec![shard(1, b"", b"m\xff"), shard(2, b"m\xff", b"")],
        };
        assert_eq!(BackupState::decode(&state.encode()).as_ref(), Some(&state));
        let front = BackupState::decode(&state.position()).unwrap();
        assert_eq!(front, BackupState { shards: Vec::new(), ..state });
        assert_eq!([front.has_of_segment(4, 10), front.has_of_segment(4, 11)], [4096, 0]);
        assert_eq!(front.has_of_segment(3, 1), 0);
    }

    #[test]
    fn a_copy_of_before_there_were_ids_is_read() {
        let state = BackupState::decode("vmemkv-backup 1\ncheckpoint 3\n");
        assert_eq!(state, Some(BackupState { checkpoint: 3, ..BackupState::default() }));
    }

    #[test]
    fn what_is_no_state_is_none() {
        let shard = "vmemkv-backup 1\nshard 1 2 3 -";
        for text in ["", "vmemkv-backup 2\n", "vmemkv-backup 1\nsegment 1", shard] {
            assert_eq!(BackupState::decode(text), None, "{text}");
        }
        assert_eq!(BackupState::decode(&format!("{shard} \u{e9}\u{e9}")), None);
        assert_eq!(BackupState::decode(&format!("{shard} 0x")), None);
    }
}
