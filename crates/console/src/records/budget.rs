//! How the memory for records is divided. A batch of 1 MiB can decompress to 128 MiB, and parsed JSON takes twenty times its text.

use std::ops::Range;

use ottla_admin::units::bytes_text;
use ottla_client_sdk::{Client, ClientOptions, internals};

use crate::gate::WORKING_MAX;

/// Each of the pages that are worked on holds one batch at a time.
pub fn within_budget(client: ClientOptions, bytes: usize) -> ClientOptions {
    internals::with_batch_bytes_max(client, bytes / WORKING_MAX)
}

/// The largest record that is decoded, searched or shown.
pub(super) fn record_bytes_max(client: &Client) -> usize {
    internals::batch_bytes_max(client) / 4
}

/// Why the records at these offsets are not read.
pub(super) fn too_large(client: &Client, partition: i32, offsets: &Range<i64>) -> String {
    let last =
        if offsets.end - offsets.start > 1 { format!(" to {}", offsets.end - 1) } else { String::new() };
    format!(
        "the console cannot show offset {}{last} of partition {partition}, since its memory is limited to records of {} and to batches of {} \
         after decompression; use ottla consume",
        offsets.start,
        bytes_text(record_bytes_max(client) as i64),
        bytes_text(internals::batch_bytes_max(client) as i64)
    )
}
