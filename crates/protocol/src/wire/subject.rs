//! The errors of a response, each with what it is about. The generated code finds both by the fields' names and domains.

use crate::ids::Uuid;

/// What a request or a part of a response is about. What it does not name is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Subject<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// Newer versions have it instead of the name.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: Option<i32>,
    /// The group's id.
    pub group_id: &'a str,
    /// The producer's transactional id.
    pub transactional_id: &'a str,
}

impl<'a> Subject<'a> {
    /// Names a resource of settings or of access rights, whose numbers for types do not contradict each other.
    pub fn set_resource(&mut self, resource_type: i8, name: &'a str) {
        match resource_type {
            2 => self.topic = name,
            3 | 32 => self.group_id = name,
            5 => self.transactional_id = name,
            _ => {}
        }
    }
}

/// An error code other than 0 in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseError<'a> {
    /// As on the wire.
    pub code: i16,
    /// The text beside the code, whether or not the response's version has room for it.
    pub message: Option<&'a str>,
    /// What the enclosing structs name.
    pub subject: Subject<'a>,
}
