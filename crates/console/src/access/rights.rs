//! Access control entries (ACLs).

use axum::response::Response;
use maud::{Html, html};
use ottla_admin::acls;
use ottla_client_sdk::{Acl, AclFilter, ErrorCode, Operation, PatternType, Permission, ResourceType};

use super::{delete_cell, panel, select_field, text_field};
use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::table::{Key, Table};
use crate::visit::{Fields, Visit};

pub(super) async fn list(visit: Visit) -> Page {
    let body = match visit.admin().list_acls(&AclFilter::all()).await {
        Ok(acls) => table(&visit, &acls),
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            let hint =
                "All clients have full access. To enable ACLs, set authorizer.class.name on the brokers.";
            page::card("", page::empty("This cluster has no authorizer", hint))
        }
        Err(error) => visit.error(&error).await,
    };
    Page::new(Section::Rights, "ACLs", body)
        .subtitle(html! { "Access control lists. Entries for Group:NAME apply to users whose OAuth token names that group. A DENY entry takes precedence over all ALLOW entries." })
}

/// An entry as the fields of a form.
fn fields_of(acl: &Acl) -> [(&'static str, &str); 7] {
    [
        ("principal", &acl.principal),
        ("permission", acl.permission.name()),
        ("operation", acl.operation.name()),
        ("resource_type", acl.resource_type.name()),
        ("pattern", acl.pattern_type.name()),
        ("resource", &acl.resource),
        ("host", &acl.host),
    ]
}

fn read(form: &Fields) -> Result<Acl, Failure> {
    let unknown = |what: &str| Failure::bad_request(format!("Choose the {what} from the list."));
    let operation = Operation::from_name(form.text("operation")).ok_or_else(|| unknown("operation"))?;
    let kind = ResourceType::from_name(form.text("resource_type")).ok_or_else(|| unknown("resource type"))?;
    let name = if kind == ResourceType::Cluster { "" } else { form.required("resource")? };
    let mut acl = Acl::allow(form.required("principal")?, operation, kind, name);
    acl.permission = Permission::from_name(form.text("permission")).ok_or_else(|| unknown("permission"))?;
    acl.pattern_type = PatternType::from_name(form.text("pattern")).ok_or_else(|| unknown("pattern"))?;
    Ok(acl.from_host(form.get("host").unwrap_or("*")))
}

fn table(visit: &Visit, acls: &[Acl]) -> Html {
    let table = Table::new(visit, ["Principal", "Permission", "Operation", "Type", "Resource", "Host", ""]);
    let mut listing =
        Listing::new(table, acls.iter().collect(), |acl| fields_of(acl).map(|(_, value)| value).join(" "));
    listing.sort(|acl| {
        let [principal, permission, operation, kind, _, resource, host] =
            fields_of(acl).map(|(_, value)| value.into());
        [principal, permission, operation, kind, resource, host, Key::Unknown]
    });
    let rows = html! {
        @for acl in listing.shown() {
            @let tone = if acl.permission == Permission::Allow { Tone::Ok } else { Tone::Bad };
            tr {
                td { (acl.principal) }
                td { (page::badge(tone, acl.permission.name())) }
                td { (acl.operation.name()) }
                td { (acl.resource_type.name()) }
                td {
                    span.mono { (acl.resource) }
                    @if acl.pattern_type == PatternType::Prefixed { " " (page::badge(Tone::Info, "prefix")) }
                    @else if acl.resource != "*" && acl.resource.contains('*') { " " (page::badge(Tone::Warn, "literal")) }
                }
                td.mono { (acl.host) }
                (delete_cell(visit, "/rights/delete", &format!("Delete this ACL: {acl}?"), &fields_of(acl)))
            }
        }
    };
    // The choice that is made already should not be the one that allows most.
    let operations = Operation::ALL.iter().filter(|one| **one != Operation::All).chain(&[Operation::All]);
    let typed = visit.typed("/rights");
    let fields = html! {
        (text_field(typed, "Principal", "principal", "User:alice or Group:ops", true))
        (select_field(typed, "Permission", "permission", &mut Permission::ALL.iter().rev().map(|one| one.name())))
        (select_field(typed, "Operation", "operation", &mut operations.map(|one| one.name())))
        (select_field(typed, "Resource type", "resource_type", &mut ResourceType::ALL.iter().map(|one| one.name())))
        (select_field(typed, "Pattern", "pattern", &mut PatternType::ALL.iter().map(|one| one.name())))
        (text_field(typed, "Name or prefix", "resource", "orders, or * for all", false))
        (text_field(typed, "Host", "host", "*", false))
    };
    html! {
        (listing.render("ACLs", "The cluster has no access control entries.", rows))
        (panel(visit, "Add an ACL", "/rights", fields, "Add ACL"))
    }
}

pub(super) async fn add(visit: Visit) -> Result<Response, Failure> {
    let acl = read(&visit.form)?;
    acls::check_effect(&acl).map_err(|why| Failure::bad_request(format!("The ACL was not added: {why}.")))?;
    visit.admin().create_acls(std::slice::from_ref(&acl)).await?;
    Ok(visit.done(&format!("Added: {acl}."), &visit.link("/rights", &[])))
}

pub(super) async fn delete(visit: Visit) -> Result<Response, Failure> {
    let mut acl = read(&visit.form)?;
    // An entry for the cluster may have the name `*`.
    acl.resource = visit.form.required("resource")?.to_owned();
    if visit.admin().delete_acls(&AclFilter::exactly(&acl)).await?.is_empty() {
        return Err(Failure::not_found(format!("This ACL does not exist: {acl}.")));
    }
    Ok(visit.done(&format!("Deleted: {acl}."), &visit.link("/rights", &[])))
}
