//! The tree of all that a file and its imports declare. As in Confluent, every file sees all the others, whether it imports them or not.

use std::collections::HashMap;
use std::ops::Index;
use std::sync::{Arc, OnceLock};

use prost_reflect::prost_types::field_descriptor_proto::Type;

use super::model::{Declarations, Enum, Field, FieldType, File, Message, Syntax};
use crate::Error;
use crate::limits::{PROTOBUF_NAME_BYTES, deeper};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Scope(usize);

const ROOT: Scope = Scope(0);

#[derive(Debug)]
pub(super) struct Names(Vec<Node>);

#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) full_name: String,
    pub(super) parent: Option<Scope>,
    pub(super) depth: usize,
    children: HashMap<String, Scope>,
    /// None for a package. Of two declarations with one name, the later counts.
    pub(super) declared: Option<Declared>,
    /// The message that a field of this name extends, and the field.
    pub(super) extension: Option<Box<(Arc<str>, Field)>>,
}

#[derive(Debug)]
pub(super) enum Declared {
    Message(DeclaredMessage),
    Enum(Arc<Enum>),
}

#[derive(Debug)]
pub(super) struct DeclaredMessage {
    pub(super) message: Arc<Message>,
    pub(super) syntax: Syntax,
    package_bytes: usize,
    /// The types of key and value, if it stands for the entries of a map.
    pub(super) entry: Option<(Type, FieldType)>,
    /// By name. Only the types of options are asked.
    fields: OnceLock<HashMap<String, Field>>,
}

impl DeclaredMessage {
    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        let all = self.message.all_members().flat_map(|(_, members)| &members.fields);
        self.fields.get_or_init(|| all.map(|field| (field.name.clone(), field.clone())).collect()).get(name)
    }
}

impl Node {
    pub(super) fn message(&self) -> Option<&DeclaredMessage> {
        if let Some(Declared::Message(message)) = &self.declared { Some(message) } else { None }
    }

    /// A message's name without its package.
    pub(super) fn local_name(&self) -> &str {
        let package_bytes = self.message().map_or(0, |message| message.package_bytes);
        self.full_name[package_bytes..].trim_start_matches('.')
    }

    /// The name that means it in any scope.
    pub(super) fn absolute_name(&self) -> String {
        format!(".{}", self.full_name)
    }
}

impl Index<Scope> for Names {
    type Output = Node;

    fn index(&self, scope: Scope) -> &Node {
        &self.0[scope.0]
    }
}

impl Names {
    pub(super) fn new() -> Self {
        Self(vec![Node::default()])
    }

    /// Returns the file's package.
    pub(super) fn add(&mut self, file: &File) -> Result<Scope, Error> {
        let package = if file.package.is_empty() { ROOT } else { self.enter(ROOT, &file.package)? };
        self.declare(package, &file.declarations, (file.syntax.unwrap_or(Syntax::Proto2), package))?;
        Ok(package)
    }

    fn declare(
        &mut self,
        scope: Scope,
        declarations: &Declarations,
        file: (Syntax, Scope),
    ) -> Result<(), Error> {
        for kind in &declarations.enums {
            let node = self.enter(scope, &kind.name)?;
            self.0[node.0].declared = Some(Declared::Enum(Arc::clone(kind)));
        }
        for message in &declarations.messages {
            self.declare_message(scope, message, file)?;
        }
        for extend in &declarations.extends {
            let extended = Arc::from(&*extend.message);
            for field in &extend.fields {
                let node = self.enter(scope, &field.name)?;
                self.0[node.0].extension = Some((Arc::clone(&extended), field.clone()).into());
            }
        }
        Ok(())
    }

    fn declare_message(
        &mut self,
        scope: Scope,
        message: &Arc<Message>,
        file: (Syntax, Scope),
    ) -> Result<(), Error> {
        let node = self.enter(scope, &message.name)?;
        let entry = message.map_entry().map(|(key, value)| (key, value.clone()));
        let (syntax, package_bytes) = (file.0, self[file.1].full_name.len());
        let declared = DeclaredMessage {
            message: Arc::clone(message),
            syntax,
            package_bytes,
            entry,
            fields: OnceLock::new(),
        };
        self.0[node.0].declared = Some(Declared::Message(declared));
        for group in message.all_members().flat_map(|(_, members)| &members.groups) {
            self.declare_message(node, &group.body, file)?;
        }
        self.declare(node, &message.declarations, file)
    }

    fn enter(&mut self, mut scope: Scope, name: &str) -> Result<Scope, Error> {
        for part in name.split('.') {
            if let Some(child) = self[scope].children.get(part) {
                scope = *child;
                continue;
            }
            let full_name =
                if scope == ROOT { part.to_owned() } else { format!("{}.{part}", self[scope].full_name) };
            check_size(&full_name)?;
            let (child, depth) = (Scope(self.0.len()), deeper(self[scope].depth)?);
            self.0.push(Node { full_name, parent: Some(scope), depth, ..Node::default() });
            self.0[scope.0].children.insert(part.to_owned(), child);
            scope = child;
        }
        Ok(scope)
    }

    pub(super) fn scopes(&self) -> impl Iterator<Item = Scope> + use<> {
        (0..self.0.len()).map(Scope)
    }

    /// The scope of what was declared in `scope` with this name.
    pub(super) fn inside(&self, scope: Scope, name: &str) -> Scope {
        self.below(scope, name).expect("all that a file declares was added")
    }

    fn below(&self, scope: Scope, name: &str) -> Option<Scope> {
        name.split('.').try_fold(scope, |scope, part| self[scope].children.get(part).copied())
    }

    pub(super) fn find_type(&self, scope: Scope, name: &str) -> Option<Scope> {
        self.find(scope, name, |node| node.declared.is_some())
    }

    pub(super) fn find_extension(&self, scope: Scope, name: &str) -> Option<Scope> {
        self.find(scope, name, |node| node.extension.is_some())
    }

    fn find(&self, scope: Scope, name: &str, wanted: fn(&Node) -> bool) -> Option<Scope> {
        let (scope, name) = name.strip_prefix('.').map_or((scope, name), |name| (ROOT, name));
        std::iter::successors(Some(scope), |scope| self[*scope].parent)
            .find_map(|scope| self.below(scope, name).filter(|found| wanted(&self[*found])))
    }
}

pub(super) fn check_size(name: &str) -> Result<(), Error> {
    if name.len() > PROTOBUF_NAME_BYTES {
        return Err(Error::Limit(format!(
            "the name {name:.40}... has more than {PROTOBUF_NAME_BYTES} bytes"
        )));
    }
    Ok(())
}
