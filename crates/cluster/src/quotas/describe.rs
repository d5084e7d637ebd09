//! DescribeClientQuotas (KIP-546): lists the quotas of the entities that match a filter.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData, EntryData,
    ValueData,
};
use ottla_protocol::wire::Str;

use super::entity::{CLIENT_ID, IP, USER, canonical_address};
use super::{ClientQuotas, Entity, QuotaKind};
use crate::error_text::error_text;

/// `ComponentData::match_type`: the entity with the given name.
const EXACT: i8 = 0;
/// `ComponentData::match_type`: the default for entities without quotas of their own.
const DEFAULT: i8 = 1;
/// `ComponentData::match_type`: all entities of the type, also the default.
const ANY: i8 = 2;

/// The entities that match all components. With `strict`, they must have no other types.
#[must_use]
pub fn describe_client_quotas(
    quotas: &ClientQuotas,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err((code, text)) = check(&request.components) {
        let (error_code, error_message) = (code.code(), Some(error_text(&text)));
        return DescribeClientQuotasResponse { error_code, error_message, ..Default::default() };
    }
    let mut components = request.components.clone();
    for component in components.iter_mut().filter(|component| component.entity_type == IP) {
        if let Some(address) = component.r#match.as_deref().and_then(canonical_address) {
            component.r#match = Some(address.into());
        }
    }
    let found = quotas.entities.iter().filter(|(entity, _)| {
        components.iter().all(|component| matches(component, entity))
            && (!request.strict || entity.parts().count() == components.len())
    });
    let entries = found.map(|(entity, values)| {
        let parts = entity.parts().map(|(kind, name)| EntityData {
            entity_type: Str::from_static(kind),
            entity_name: name.map(Str::from),
            ..EntityData::default()
        });
        let values = values.iter().map(|(key, &value)| ValueData {
            key: Str::from_static(key),
            value,
            ..ValueData::default()
        });
        let mut entry =
            EntryData { entity: parts.collect(), values: values.collect(), ..EntryData::default() };
        // Kafka's order, on which some clients rely: client-id before user, and keys by name, but producer_byte_rate last.
        entry.entity.sort_by(|a, b| a.entity_type.cmp(&b.entity_type));
        entry.values.sort_by_key(|value| value.key == QuotaKind::Produce.key());
        entry
    });
    DescribeClientQuotasResponse { entries: Some(entries.collect()), ..Default::default() }
}

fn matches(component: &ComponentData, entity: &Entity<'_>) -> bool {
    entity.parts().any(|(kind, name)| {
        component.entity_type == kind && (component.match_type == ANY || component.r#match.as_deref() == name)
    })
}

/// Refuses the same requests as Kafka.
fn check(components: &[ComponentData]) -> Result<(), (ErrorCode, String)> {
    let invalid = |text: String| Err((ErrorCode::InvalidRequest, text));
    for (index, component) in components.iter().enumerate() {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.".to_owned());
        }
        if components[..index].iter().any(|before| before.entity_type == component.entity_type) {
            return invalid(format!("Entity type {kind} cannot appear more than once in the filter."));
        }
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            return Err((ErrorCode::UnsupportedVersion, format!("Unsupported entity type {kind}")));
        }
        match (component.match_type, &component.r#match) {
            (EXACT, Some(_)) | (DEFAULT | ANY, None) => {}
            (other, _) => {
                let text = format!(
                    "Invalid match type {other} for {kind}: 0 requires a name, 1 and 2 do not allow one."
                );
                return invalid(text);
            }
        }
    }
    if components.len() > 1 && components.iter().any(|component| component.entity_type.as_str() == IP) {
        return invalid("The type ip cannot be used with user or client-id.".to_owned());
    }
    Ok(())
}
