//! AlterClientQuotas: sets and removes quotas of users, client ids and addresses (KIP-546).

use ottla_cluster::error_text::error_text;
use ottla_cluster::image::MetadataRecord;
use ottla_cluster::limits::QUOTAS_BYTES_MAX;
use ottla_cluster::quotas::{CONNECTION_RATE_KEY, Entity, QuotaKind, quota_bytes, quota_record};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, OpData, RequestEntryData, ResponseEntityData,
    ResponseEntryData,
};
use ottla_protocol::wire::Str;

use super::quota::RequestBudget;
use super::{Controller, Outcome, Refusal, named_twice};

/// How far a value may be above a whole number and count as that, as in Kafka.
const FRACTION_MAX: f64 = 1e-6;

impl Controller<'_> {
    /// Changes the quotas of each entity independently, all or none of them. Removing a quota that is not set is a success.
    pub fn alter_client_quotas(
        &mut self,
        request: &AlterClientQuotasRequest,
    ) -> Outcome<AlterClientQuotasResponse> {
        let before = request.validate_only.then(|| self.image.clone());
        let twice = named_twice(request.entries.iter().filter_map(|entry| Entity::of_entry(entry).ok()));
        let (mut records, mut entries) = (Vec::new(), Vec::with_capacity(request.entries.len()));
        let mut budget = RequestBudget::default();
        for entry in &request.entries {
            let planned = Entity::of_entry(entry).map_err(invalid).and_then(|entity| {
                if twice.contains(&entity) {
                    return Err(invalid("The request names this entity more than once.".to_owned()));
                }
                budget.charge(self.plan_quotas(&entity, &entry.ops)?)
            });
            entries.push(match planned {
                Ok(changes) => {
                    self.apply_records(&changes);
                    records.extend(changes);
                    quota_result(entry, ErrorCode::None, None)
                }
                Err((code, text)) => quota_result(entry, code, Some(error_text(&text))),
            });
        }
        if let Some(before) = before {
            (self.image, records) = (before, Vec::new());
        }
        Outcome { records, response: AlterClientQuotasResponse { entries, ..Default::default() } }
    }

    /// The records for the values that change.
    fn plan_quotas(&self, entity: &Entity<'_>, ops: &[OpData]) -> Result<Vec<MetadataRecord>, Refusal> {
        if let Some(key) = named_twice(ops.iter().map(|op| op.key.as_str())).first() {
            return Err(invalid(format!("Duplicate quota key {key:?}.")));
        }
        let quotas = self.image.client_quotas();
        let (mut records, mut bytes) = (Vec::new(), quotas.bytes());
        for op in ops {
            let key = match entity.key(&op.key) {
                Ok(key) => key,
                Err(_) if op.remove => continue,
                Err(text) => return Err(invalid(text)),
            };
            let old = quotas.value(entity, key);
            let new = (!op.remove).then(|| checked(key, op.value)).transpose()?;
            if new != old {
                let size = |value: Option<f64>| value.map_or(0, |_| quota_bytes(entity));
                bytes = bytes + size(new) - size(old);
                records.push(quota_record(entity, key, new));
            }
        }
        if bytes > QUOTAS_BYTES_MAX.max(quotas.bytes()) {
            let text = format!(
                "The quotas of a cluster may take at most {QUOTAS_BYTES_MAX} bytes: remove some, and set defaults instead."
            );
            return Err((ErrorCode::PolicyViolation, text));
        }
        Ok(records)
    }
}

/// The result for one entry. It repeats the entity as the client has spelled it, since clients find their entry by that; but as in
/// Kafka, client-id comes before user.
#[must_use]
pub fn quota_result(
    entry: &RequestEntryData,
    code: ErrorCode,
    error_message: Option<Str>,
) -> ResponseEntryData {
    let entity = entry.entity.iter().map(|part| ResponseEntityData {
        entity_type: part.entity_type.clone(),
        entity_name: part.entity_name.clone(),
        ..ResponseEntityData::default()
    });
    let mut entity: Vec<_> = entity.collect();
    entity.sort_by(|a, b| a.entity_type.cmp(&b.entity_type));
    ResponseEntryData { error_code: code.code(), error_message, entity, ..Default::default() }
}

/// The value to store. Bytes and connections are whole numbers of Java's types `long` and `int`.
fn checked(key: &str, value: f64) -> Result<f64, Refusal> {
    let wrong = |rule: &str| Err(invalid(format!("The quota {key} must be {rule}.")));
    if !value.is_finite() || value <= 0.0 {
        return wrong("a number greater than 0");
    }
    let most = match key {
        CONNECTION_RATE_KEY => i64::from(i32::MAX),
        _ if key == QuotaKind::Produce.key() || key == QuotaKind::Fetch.key() => i64::MAX,
        _ => return Ok(value),
    };
    if value.fract() > FRACTION_MAX || !(1.0..=most as f64).contains(&value) {
        return wrong(&format!("a whole number from 1 to {most}"));
    }
    Ok(value.trunc())
}

fn invalid(text: String) -> Refusal {
    (ErrorCode::InvalidRequest, text)
}
