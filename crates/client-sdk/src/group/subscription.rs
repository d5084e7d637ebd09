//! The topics that a member wants to read: by name, and by pattern.

use ottla_protocol::wire::Str;

use super::GroupProtocol;
use crate::client::Client;
use crate::error::Error;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscribed {
    pub names: Vec<Str>,
    pub pattern: Option<Str>,
}

impl Subscribed {
    /// The pattern, if the member matches it itself. With the consumer protocol the coordinator does.
    fn own_pattern(&self, protocol: GroupProtocol) -> Option<&str> {
        self.pattern.as_deref().filter(|_| protocol == GroupProtocol::Classic)
    }

    pub(super) fn check(&self, protocol: GroupProtocol) -> Result<(), Error> {
        self.own_pattern(protocol).map_or(Ok(()), |pattern| matcher(pattern).map(drop))
    }

    /// The topics that the member names to its group. As in Java's client, a pattern matches no internal topic.
    pub(super) async fn topics(&self, client: &Client, protocol: GroupProtocol) -> Result<Vec<Str>, Error> {
        let mut topics = self.names.clone();
        if let Some(pattern) = self.own_pattern(protocol) {
            let all = client.admin().list_topics().await?;
            let mut matches = matcher(pattern)?;
            let names = all.into_iter().filter(|topic| !topic.is_internal).map(|topic| topic.name);
            topics.extend(names.filter(|name| matches(name) && !self.names.contains(name)));
        }
        Ok(topics)
    }
}

#[cfg(feature = "regex")]
fn matcher(text: &str) -> Result<impl FnMut(&str) -> bool, Error> {
    let mut pattern = ottla_pattern::Pattern::compile(text, ottla_pattern::Alphabet::Ascii)
        .map_err(|why| Error::Options(format!("the pattern {text:?} is invalid: {why}")))?;
    Ok(move |name: &str| pattern.matches(name))
}

#[cfg(not(feature = "regex"))]
fn matcher(_text: &str) -> Result<impl FnMut(&str) -> bool, Error> {
    let advice = "subscribe_pattern needs protocol(GroupProtocol::Consumer), or the feature `regex` of ottla-client-sdk";
    Err::<fn(&str) -> bool, _>(Error::Options(advice.to_owned()))
}
