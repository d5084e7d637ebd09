//! What a tiered topic has on the disks, and what in the bucket.

use std::collections::BTreeMap;

use maud::{Html, html};
use ottla_admin::tiers::Tiers;
use ottla_admin::units::bytes_text;
use ottla_client_sdk::Partition;

use super::figures::or_unknown;
use crate::page;

const HEADERS: [&str; 4] = ["Partition", "#Local start", "#Uploaded end", "#Remote size"];

/// The size of all partitions; nothing for a topic that is not tiered.
pub(super) fn stat(tiers: &BTreeMap<i32, Tiers>) -> Html {
    let bytes: Option<i64> = tiers.values().map(|one| one.remote_bytes).sum();
    html! { @if !tiers.is_empty() { (page::stat("Remote size", &or_unknown(bytes.map(bytes_text)))) } }
}

/// A table of the partitions that the page shows, in their order.
pub(super) fn card(tiers: &BTreeMap<i32, Tiers>, shown: &[&Partition]) -> Html {
    let offset = |offset: Option<i64>| or_unknown(offset.map(|offset| offset.to_string()));
    let rows = html! {
        @for partition in shown {
            @if let Some(one) = tiers.get(&partition.index) {
                tr {
                    td { (partition.index) }
                    td.num { (offset(one.local_start)) }
                    td.num { (offset(one.uploaded_end)) }
                    td.num { (or_unknown(one.remote_bytes.map(bytes_text))) }
                }
            }
        }
    };
    html! {
        @if !tiers.is_empty() {
            (page::card("Tiered storage", page::table(&HEADERS, rows)))
            p.muted.small { "Records before the local start offset are only in remote storage. Records from the uploaded end offset onward are only on local disks." }
        }
    }
}
