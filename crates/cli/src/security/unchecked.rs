//! Notes on what `ottla security check` could not check.

use ottla_admin::lookups::{PATIENCE, briefly, checked};
use ottla_admin::omissions;
use ottla_client_sdk::{Admin, Broker};

use super::findings::{Finding, Severity};

pub fn broker(id: i32, why: &str) -> Finding {
    omitted(&format!("broker {id}"), why, "run the check again when the broker is available")
}

pub fn acls() -> Finding {
    omitted(
        "access control",
        "the cluster does not list its ACLs",
        "review them with the cluster's own tools",
    )
}

/// The nodes other than the `online` brokers.
pub async fn nodes(admin: &Admin, online: &[Broker]) -> Vec<Finding> {
    let (fenced, quorum) = tokio::join!(
        briefly(PATIENCE, admin.list_fenced_brokers()),
        checked("the metadata quorum", PATIENCE, admin.describe_quorum()),
    );
    let (mut notes, mut brokers) = (Vec::new(), Vec::from_iter(online.iter().map(|it| it.id)));
    if fenced.is_none() {
        let advice = "make sure that `ottla cluster brokers` lists all of your brokers as online";
        notes.push(omitted("offline brokers", "the cluster did not report whether there are any", advice));
    }
    for Broker { id, .. } in fenced.unwrap_or_default() {
        if !brokers.contains(&id) {
            brokers.push(id);
            notes.push(broker(id, "it is offline"));
        }
    }
    let advice = "review the configuration files of separate coordinators";
    match quorum {
        Ok(quorum) => {
            let separate = quorum.voters.iter().filter(|voter| !brokers.contains(&voter.id));
            let why = "only the protocol by which brokers connect to it is known";
            notes.extend(separate.map(|voter| note(&format!("coordinator {}", voter.id), why, advice)));
        }
        Err(why) => notes.push(omitted("coordinators", &why, advice)),
    }
    notes
}

/// A note on something that the check covers in a healthy cluster.
fn omitted(place: &str, why: &str, advice: &str) -> Finding {
    omissions::report(format!("{place} could not be checked: {why}"));
    note(place, why, advice)
}

fn note(place: &str, why: &str, advice: &str) -> Finding {
    let what = format!("not checked: {why}");
    Finding { severity: Severity::Note, place: place.to_owned(), what, advice: advice.to_owned() }
}
