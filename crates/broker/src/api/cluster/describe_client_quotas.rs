//! DescribeClientQuotas (KIP-546): responds that there are no quotas, since they are not served yet. Tools that show users and clients ask
//! for them.

use ottla_cluster::controller::error_text;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};

/// `ComponentData::match_type`: the entity with the given name.
const EXACT: i8 = 0;
/// `ComponentData::match_type`: the default for entities without quotas of their own.
const DEFAULT: i8 = 1;
/// `ComponentData::match_type`: all entities of the type.
const ANY: i8 = 2;

/// Answers DescribeClientQuotas.
pub(crate) fn handle(request: &DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
    match check(&request.components) {
        Ok(()) => DescribeClientQuotasResponse { entries: Some(Vec::new()), ..Default::default() },
        Err((code, text)) => DescribeClientQuotasResponse {
            error_code: code.code(),
            error_message: Some(error_text(&text)),
            ..Default::default()
        },
    }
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
        if !["user", "client-id", "ip"].contains(&kind) {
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
    if components.len() > 1 && components.iter().any(|component| component.entity_type.as_str() == "ip") {
        return invalid("The type ip cannot be used with user or client-id.".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::ErrorCode::{InvalidRequest, UnsupportedVersion};

    use super::*;

    #[test]
    fn whoever_asks_in_kafkas_way_is_told_that_there_are_none() {
        let of = |kind: &str, match_type, name: Option<&str>| ComponentData {
            entity_type: kind.into(),
            match_type,
            r#match: name.map(Into::into),
            ..Default::default()
        };
        let told = |components: &[ComponentData]| {
            let request =
                DescribeClientQuotasRequest { components: components.to_vec(), ..Default::default() };
            let response = handle(&request);
            (response.error_code, response.entries.map(|entries| entries.len()))
        };
        let (users, alice, ip) =
            (of("user", ANY, None), of("user", EXACT, Some("alice")), of("ip", ANY, None));
        for asked in [&[][..], std::slice::from_ref(&users), &[alice.clone(), of("client-id", DEFAULT, None)]]
        {
            assert_eq!(told(asked), (0, Some(0)), "{asked:?}");
        }
        for (asked, code) in [
            (&[of("", ANY, None)][..], InvalidRequest),
            (&[users.clone(), alice.clone()], InvalidRequest),
            (&[of("group", ANY, None)], UnsupportedVersion),
            (&[of("user", EXACT, None)], InvalidRequest),
            (&[of("user", DEFAULT, Some("alice"))], InvalidRequest),
            (&[of("user", 3, None)], InvalidRequest),
            (&[users, ip], InvalidRequest),
        ] {
            assert_eq!(told(asked), (code.code(), None), "{asked:?}");
        }
    }
}
