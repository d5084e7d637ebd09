//! The config and the mode of subjects and contexts. Aliases are not followed here: this is where they are set.

use rpds::RedBlackTreeMapSync;
use serde_json::json;

use super::{Answering, Read, Written, check_name};
use crate::body::{ConfigUpdate, ModeUpdate};
use crate::config::{self, Config, Mode};
use crate::record::{Change, Key};
use crate::response::{Code, Refusal, Response};
use crate::rights::Access;
use crate::subject::{DEFAULT_CONTEXT, GLOBAL_CONTEXT, Subject};

impl Answering<'_> {
    pub(super) fn config(&self, scope: &Subject) -> Read {
        self.require(Access::Read, scope)?;
        let config = if self.query.flag("defaultToGlobal") {
            self.registry.config_in_force(scope)
        } else {
            own(&self.registry.configs, scope).ok_or_else(|| has_none(Code::NoConfig, scope, "config"))?
        };
        Ok(with_level(config))
    }

    pub(super) fn set_config(&self, scope: &Subject, update: &ConfigUpdate) -> Written {
        self.require(Access::Configure, scope)?;
        let config = update.clone().onto(self.registry.configs.get(scope).cloned().unwrap_or_default())?;
        check_name(scope)?;
        if let Some(alias) =
            update.alias.as_ref().and_then(Option::as_deref).filter(|alias| !alias.is_empty())
        {
            self.require(Access::Read, &Subject::within(scope.context(), alias))?;
        }
        self.require_writable(scope)?;
        // The answer spells the level as the request does.
        let mut answer = json!(Config { compatibility_level: None, ..config.clone() });
        if let Some(level) = config.compatibility_level {
            answer["compatibility"] = json!(level);
        }
        Ok((Response::of(&answer), vec![Change::Config(scope.clone(), config.into())]))
    }

    pub(super) fn delete_config(&self, scope: &Subject) -> Written {
        self.require(Access::Configure, scope)?;
        let configs = &self.registry.configs;
        let config = own(configs, scope).ok_or_else(|| has_none(Code::NoSubject, scope, "config"))?;
        self.require_writable(scope)?;
        let removal = configs.contains_key(scope).then(|| Change::Remove(Key::Config(scope.clone())));
        Ok((with_level(config), removal.into_iter().collect()))
    }

    pub(super) fn mode(&self, scope: &Subject) -> Read {
        self.require(Access::Read, scope)?;
        let mode = if self.query.flag("defaultToGlobal") {
            self.registry.mode_in_force(scope)
        } else {
            own(&self.registry.modes, scope).ok_or_else(|| has_none(Code::NoMode, scope, "mode"))?
        };
        Ok(Response::of(&json!({"mode": self.call.read_only.map_or(mode, |_| Mode::ReadOnly)})))
    }

    pub(super) fn set_mode(&self, scope: &Subject, update: &ModeUpdate) -> Written {
        self.require(Access::Configure, scope)?;
        check_name(scope)?;
        let name =
            update.mode.as_ref().ok_or_else(|| Code::InvalidMode.because("the request has no `mode`"))?;
        let response = Response::of(&json!({"mode": name}));
        let Some(name) = name else { return Ok((response, vec![Change::Remove(Key::Mode(scope.clone()))])) };
        let mode: Mode = config::from_name(name)
            .map_err(|error| Code::InvalidMode.because(format!("invalid mode: {error}")))?;
        if mode == Mode::Forward && *scope != Subject::of_context(GLOBAL_CONTEXT) {
            return Err(
                Code::InvalidMode.because(format!("only :{GLOBAL_CONTEXT}: can have the mode FORWARD"))
            );
        }
        let begins_import = mode == Mode::Import && self.registry.mode_in_force(scope) != Mode::Import;
        let mut changes =
            if begins_import && !self.query.flag("force") { self.clear(scope)? } else { Vec::new() };
        changes.push(Change::Mode(scope.clone(), mode));
        Ok((response, changes))
    }

    pub(super) fn delete_mode(&self, scope: &Subject) -> Written {
        self.require(Access::Configure, scope)?;
        let (modes, is_recursive) = (&self.registry.modes, self.query.flag("recursive"));
        let mode = own(modes, scope);
        if mode.is_none() && !is_recursive {
            return Err(has_none(Code::NoSubject, scope, "mode"));
        }
        let is_within =
            |other: &Subject| is_recursive && scope.is_context() && other.context() == scope.context();
        let mut changes = Vec::new();
        for subject in modes.keys().filter(|other| *other == scope || is_within(other)) {
            self.require(Access::Configure, subject)?;
            changes.push(Change::Remove(Key::Mode(subject.clone())));
        }
        Ok((Response::of(&mode.map_or(json!({}), |mode| json!({"mode": mode}))), changes))
    }

    /// An import begins without live versions, and deletes the others for good.
    fn clear(&self, scope: &Subject) -> Result<Vec<Change>, Refusal> {
        if self.registry.versions_under(scope).any(|version| !version.is_deleted) {
            let message =
                format!("there are schemas already, so {scope} takes the mode IMPORT only with `force=true`");
            return Err(Code::NotPermitted.because(message));
        }
        let mut changes = Vec::new();
        for version in self.registry.versions_under(scope) {
            self.require(Access::Delete, version.subject())?;
            self.require_unreferenced(&version.place, |_| true)?;
            changes.push(Change::Remove(Key::Schema(version.place.clone())));
        }
        changes.push(Change::ClearSubject(scope.clone()));
        Ok(changes)
    }
}

/// The default context and the global one always have a setting.
fn own<T: Clone + Default>(settings: &RedBlackTreeMapSync<Subject, T>, scope: &Subject) -> Option<T> {
    let is_top = scope.is_context() && matches!(scope.context(), DEFAULT_CONTEXT | GLOBAL_CONTEXT);
    settings.get(scope).cloned().or_else(|| is_top.then(T::default))
}

fn has_none(code: Code, scope: &Subject, what: &str) -> Refusal {
    code.because(format!("{scope} has no {what} of its own"))
}

fn with_level(config: Config) -> Response {
    Response::of(&Config { compatibility_level: Some(config.level()), ..config })
}
