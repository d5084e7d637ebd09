//! The result of one step of `ottla doctor`.

use serde_json::{Value, json};

/// What is checked, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Name,
    Port,
    Tls,
    Protocol,
    Login,
    Advertised,
    Topic,
    Standby,
    Group,
    Clock,
    Kerberos,
    Registry,
    Bucket,
}

impl Step {
    /// Its name in text and in JSON, on which scripts rely.
    pub fn name(self) -> &'static str {
        match self {
            Step::Name => "name",
            Step::Port => "port",
            Step::Tls => "tls",
            Step::Protocol => "protocol",
            Step::Login => "login",
            Step::Advertised => "advertised",
            Step::Topic => "topic",
            Step::Standby => "standby",
            Step::Group => "group",
            Step::Clock => "clock",
            Step::Kerberos => "kerberos",
            Step::Registry => "registry",
            Step::Bucket => "bucket",
        }
    }

    /// This step at an address, still without a result.
    pub fn at(self, address: &str) -> Check {
        Check {
            step: self,
            address: address.to_owned(),
            broker: None,
            status: Status::Skipped,
            text: String::new(),
            evidence: Vec::new(),
            remedy: None,
            exit_code: 0,
        }
    }

    /// This step, skipped because another one has failed.
    pub fn unreached(self, address: &str) -> Check {
        self.at(address).skipped("an earlier step failed")
    }
}

/// How a step has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Ok,
    Warning,
    Failed,
    Skipped,
}

impl Status {
    /// Its name in text and in JSON, on which scripts rely.
    pub fn name(self) -> &'static str {
        match self {
            Status::Ok => "ok",
            Status::Warning => "warning",
            Status::Failed => "failed",
            Status::Skipped => "skipped",
        }
    }
}

/// A step and its result.
#[derive(Clone, Debug)]
pub struct Check {
    pub step: Step,
    /// Where it was tried.
    pub address: String,
    /// The broker that advertises the address.
    pub broker: Option<i32>,
    pub status: Status,
    pub text: String,
    pub evidence: Vec<String>,
    pub remedy: Option<String>,
    /// 0 unless it has failed.
    pub exit_code: u8,
}

impl Check {
    pub fn ok(self, text: impl Into<String>) -> Check {
        Check { status: Status::Ok, text: text.into(), ..self }
    }

    pub fn warning(self, text: impl Into<String>) -> Check {
        Check { status: Status::Warning, text: text.into(), ..self }
    }

    pub fn failed(self, exit_code: u8, text: impl Into<String>) -> Check {
        Check { status: Status::Failed, text: text.into(), exit_code, ..self }
    }

    pub fn skipped(self, reason: impl Into<String>) -> Check {
        Check { status: Status::Skipped, text: reason.into(), ..self }
    }

    /// A step that was skipped because a node did not respond, which makes the result incomplete.
    pub fn unanswered(self, reason: impl Into<String>) -> Check {
        let check = self.skipped(reason);
        ottla_admin::omissions::report(&check.text);
        check
    }

    pub fn evidence(mut self, evidence: impl ToString) -> Check {
        self.evidence.push(evidence.to_string());
        self
    }

    pub fn remedy(self, remedy: impl Into<String>) -> Check {
        Check { remedy: Some(remedy.into()), ..self }
    }

    /// Its line of JSON.
    pub fn row(&self) -> Value {
        json!({
            "step": self.step.name(),
            "status": self.status.name(),
            "address": self.address,
            "broker": self.broker,
            "text": self.text,
            "evidence": self.evidence,
            "remedy": self.remedy,
        })
    }
}
