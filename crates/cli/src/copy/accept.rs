//! `ottla migrate --accept`: marks differences between a standby and its source as deliberate.

use std::process::ExitCode;

use anyhow::Result;
use ottla_admin::copies::Standby;
use ottla_client_sdk::Client;
use ottla_protocol::text::counted;
use serde_json::json;

use super::failed;
use crate::output::{Column, OutputWriter};

pub async fn run(
    standby: &Client,
    ids: &[String],
    is_dry_run: bool,
    out: &mut OutputWriter,
) -> Result<ExitCode> {
    let problems = match ottla_copy::accept(standby, ids, is_dry_run).await {
        Ok(problems) => problems,
        Err(error) => return failed(error),
    };
    let result = if is_dry_run { "would be accepted" } else { "accepted" };
    let rows = problems.iter().map(|it| {
        json!({"kind": "accept", "id": it.id(), "result": result, "subject": it.subject(), "detail": it.detail})
    });
    let columns =
        [Column::new("id", "ID"), Column::new("result", "RESULT"), Column::new("subject", "SUBJECT")];
    let withdraws = ids.iter().any(|id| id == ottla_copy::ACCEPT_NONE);
    let if_empty = if withdraws { "no difference remains accepted" } else { "no differences to accept" };
    out.rows(&columns, &Vec::from_iter(rows), if_empty)?;
    out.line(if is_dry_run || problems.is_empty() && !withdraws {
        "nothing was changed"
    } else {
        "a running mirror applies this within seconds"
    })?;
    match Standby::read(&standby.admin()).await {
        Ok(state) => {
            let open = state.iter().flat_map(|it| &it.problems);
            let count = open.filter(|it| problems.iter().all(|accepted| accepted.id() != it.id())).count();
            if count > 0 {
                out.line(&format!(
                    "the standby still has {}: see `ottla health`",
                    counted(count, "problem")
                ))?;
            }
        }
        Err(gap) => out.line(&format!("the standby may have other problems: {gap}"))?,
    }
    out.flush()?;
    Ok(ExitCode::SUCCESS)
}
