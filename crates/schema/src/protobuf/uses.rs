//! The files and types that a schema uses, for loading it from a directory.

use std::collections::HashSet;
use std::iter::successors;

use super::model::{Field, FieldType};
use super::names::Scope;
use super::{Schema, builtin};
use crate::Error;

impl Schema {
    pub(crate) fn imported_files(&self) -> Vec<String> {
        let all = self.file.imports.iter().chain(&self.file.public_imports);
        all.filter(|name| builtin::FILES.iter().all(|(builtin, _)| builtin != *name)).cloned().collect()
    }

    pub(crate) fn check_references(&self) -> Result<(), Error> {
        match self.uses().find(|(user, name)| self.names.find_type(*user, name).is_none()) {
            Some((user, name)) => {
                Err(Error::Invalid(format!("{} uses the undefined type {name}", self.names[user].full_name)))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn root_messages(&self) -> Vec<String> {
        let names = &self.names;
        let used_by_another = |(user, name)| {
            let used = names.find_type(user, name)?;
            successors(Some(user), |scope| names[*scope].parent).all(|scope| scope != used).then_some(used)
        };
        let used: HashSet<_> = self.uses().filter_map(used_by_another).collect();
        let all = self.file.declarations.messages.iter().map(|it| names.inside(self.package, &it.name));
        let (parts, roots): (Vec<_>, Vec<_>) = all.partition(|message| used.contains(message));
        let chosen = if roots.is_empty() { parts } else { roots };
        chosen.into_iter().map(|message| names[message].full_name.clone()).collect()
    }

    /// Each message, with each type name in its fields.
    fn uses(&self) -> impl Iterator<Item = (Scope, &str)> {
        self.names.scopes().flat_map(|scope| {
            let members = self.names[scope].message().into_iter().flat_map(|it| it.message.all_members());
            members
                .flat_map(|(_, members)| &members.fields)
                .filter_map(type_name)
                .map(move |name| (scope, name))
        })
    }
}

fn type_name(field: &Field) -> Option<&str> {
    let item = if let FieldType::Map(_, value) = &field.kind { value } else { &field.kind };
    if let FieldType::Named(name) = item { Some(name) } else { None }
}
