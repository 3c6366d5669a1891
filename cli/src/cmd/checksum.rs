//! `vmemkv checksum`: sums up a range, to compare two copies of the data.
//!
//! Invariant: without `--json` the checksum alone is printed, as 16 lower-case hex digits.

use clap::Args;
use vmemkv_client::{Checksum, Client, IntoKeyRange};

use super::at_work::at_work;
use crate::context::Context;
use crate::encoding::Encoding;
use crate::failure::Result;
use crate::range::RangeArgs;

const EXAMPLES: &str = "\
Prints the checksum alone, as 16 lower-case hexadecimal digits: the xor, over all entries, of
xxh3_64 (seed 0) of: the key's length (u32, little endian), the key, the value. It does not depend
on the order of entries or on how they are spread over servers; two ranges that do not overlap
combine by xor. An empty range is 0000000000000000. It waits for a server that is away, and says so;
--timeout ends that.

Examples:
  vmemkv checksum
  vmemkv checksum --prefix user: --json        {\"checksum\":\"..\",\"count\":..,\"bytes\":..}";

/// Flags of `vmemkv checksum`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ChecksumArgs {
    /// The keys.
    #[command(flatten)]
    pub range: RangeArgs,
    /// How the flags' keys are written
    #[arg(long, value_enum, default_value_t, value_name = "ENCODING")]
    pub encoding: Encoding,
}

/// Runs the command.
pub async fn run(args: &ChecksumArgs, context: &Context) -> Result {
    let range = args.range.to_range(args.encoding)?;
    let sum = if range.is_empty() {
        Checksum::default()
    } else {
        sum_up(context, &context.client().await?, range).await?
    };
    let digits = format!("{:016x}", sum.checksum);
    context.output.either(
        || serde_json::json!({ "checksum": digits, "count": sum.count, "bytes": sum.bytes }),
        || digits.clone(),
    )
}

/// The checksum of a range, however long it takes.
pub(super) async fn sum_up(
    context: &Context,
    client: &Client,
    range: impl IntoKeyRange,
) -> Result<Checksum> {
    at_work("checksum", context, client, context.patient(client).checksum(range)).await
}
