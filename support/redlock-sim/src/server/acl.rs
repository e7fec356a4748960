//! ACL users, passwords and permissions.

use std::collections::BTreeMap;
use std::fmt;

/// The user of a connection that has not authenticated.
pub(super) const DEFAULT_USER: &str = "default";

const ALL_COMMANDS: &str = "@all";

/// The key permission that a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
    ReadWrite,
}

impl Access {
    const fn reads(self) -> bool {
        matches!(self, Self::Read | Self::ReadWrite)
    }

    const fn writes(self) -> bool {
        matches!(self, Self::Write | Self::ReadWrite)
    }
}

#[derive(Clone)]
pub(super) struct User {
    /// `None`: any password is accepted (`nopass`).
    password: Option<String>,
    /// The last matching rule applies.
    commands: Vec<CommandRule>,
    /// `None`: all keys.
    keys: Option<Vec<Pattern>>,
    /// `None`: all channels.
    channels: Option<Vec<Pattern>>,
}

#[derive(Clone, Debug)]
struct CommandRule {
    /// A command, a subcommand or [`ALL_COMMANDS`].
    name: String,
    is_allowed: bool,
}

/// `~prefix*`, `%R~prefix*` or `%W~prefix*`. Without the star, it matches only that name.
#[derive(Clone, Debug)]
struct Pattern {
    access: Access,
    prefix: Vec<u8>,
    open_ended: bool,
}

impl User {
    pub(super) fn unrestricted(password: Option<String>) -> Self {
        Self {
            password,
            commands: [CommandRule::new(ALL_COMMANDS)].into(),
            keys: None,
            channels: None,
        }
    }

    /// Applies the `ACL SETUSER` rules that [`Server::with_user`](super::Server::with_user) lists.
    pub(super) fn with_rules(password: &str, rules: &[&str]) -> Self {
        let mut user = Self {
            password: Some(password.into()),
            commands: Vec::new(),
            keys: None,
            channels: Some(Vec::new()),
        };

        for rule in rules {
            if let Some((access, pattern)) = rule.split_once('~') {
                let keys = user.keys.get_or_insert_default();
                keys.push(Pattern::new(access, pattern));
            } else if let Some(pattern) = rule.strip_prefix('&') {
                let channels = user.channels.get_or_insert_default();
                channels.push(Pattern::new("", pattern));
            } else {
                user.commands.push(CommandRule::new(rule));
            }
        }

        user
    }

    pub(super) fn accepts(&self, password: &[u8]) -> bool {
        self.password
            .as_ref()
            .is_none_or(|wanted| wanted.as_bytes() == password)
    }

    pub(super) const fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// `command` is the full name, such as `client|setname`; a rule for `client` covers it.
    pub(super) fn may_run(&self, command: &str) -> bool {
        // Servers allow these regardless of the rules.
        if matches!(command, "auth" | "hello" | "quit" | "reset") {
            return true;
        }

        let container = command.split('|').next().unwrap_or(command);
        let names = [command, container, ALL_COMMANDS];
        let rule = self
            .commands
            .iter()
            .rfind(|rule| names.contains(&rule.name.as_str()));
        rule.is_some_and(|rule| rule.is_allowed)
    }

    pub(super) fn may_use_channel(&self, channel: &[u8]) -> bool {
        self.channels
            .as_ref()
            .is_none_or(|patterns| patterns.iter().any(|pattern| pattern.matches(channel)))
    }

    pub(super) fn may_use_key(&self, key: &[u8], access: Access) -> bool {
        let Some(patterns) = &self.keys else {
            return true;
        };

        // Read and write access may come from different patterns.
        let grants = |wanted: fn(Access) -> bool| {
            patterns
                .iter()
                .any(|pattern| wanted(pattern.access) && pattern.matches(key))
        };
        (!access.reads() || grants(Access::reads)) && (!access.writes() || grants(Access::writes))
    }
}

impl CommandRule {
    fn new(rule: &str) -> Self {
        let name = match rule {
            "allcommands" => ALL_COMMANDS,
            _ => rule.trim_start_matches(['+', '-']),
        };

        Self {
            name: name.to_ascii_lowercase(),
            is_allowed: !rule.starts_with('-'),
        }
    }
}

impl Pattern {
    fn new(access: &str, pattern: &str) -> Self {
        let access = match access {
            "%R" => Access::Read,
            "%W" => Access::Write,
            _ => Access::ReadWrite,
        };

        let prefix = pattern.strip_suffix('*');
        Self {
            access,
            prefix: prefix.unwrap_or(pattern).as_bytes().to_vec(),
            open_ended: prefix.is_some(),
        }
    }

    fn matches(&self, key: &[u8]) -> bool {
        if self.open_ended {
            key.starts_with(&self.prefix)
        } else {
            key == self.prefix
        }
    }
}

/// Omits the password.
impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User")
            .field("commands", &self.commands)
            .field("keys", &self.keys)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) struct Users(BTreeMap<String, User>);

impl Users {
    pub(super) fn new() -> Self {
        let default = User::unrestricted(None);
        Self(BTreeMap::from([(DEFAULT_USER.into(), default)]))
    }

    pub(super) fn insert(&mut self, name: &str, user: User) {
        self.0.insert(name.into(), user);
    }

    pub(super) fn get(&self, name: &str) -> Option<&User> {
        self.0.get(name)
    }

    /// Returns the user's name if the user exists and the password is correct.
    pub(super) fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<String> {
        let name = std::str::from_utf8(name).ok()?;
        self.0.get(name)?.accepts(password).then(|| name.into())
    }

    /// Returns the user of a new connection, or `None` if it must authenticate first.
    pub(super) fn initial_user(&self) -> Option<String> {
        self.default_is_open().then(|| DEFAULT_USER.into())
    }

    /// Returns whether a new connection may run commands without `AUTH`.
    pub(super) fn default_is_open(&self) -> bool {
        self.get(DEFAULT_USER)
            .is_some_and(|user| !user.has_password())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_name_commands_and_keys() {
        let user = User::with_rules(
            "p",
            &["+set", "GET", "+client|setname", "~lock:*", "%R~config"],
        );

        assert!(
            user.may_run("set")
                && user.may_run("get")
                && user.may_run("client|setname")
                && user.may_run("hello")
        );
        assert!(!user.may_run("del") && !user.may_run("client|kill"));

        assert!(
            user.may_use_key(b"lock:a", Access::ReadWrite)
                && user.may_use_key(b"config", Access::Read)
        );
        assert!(
            !user.may_use_key(b"config", Access::Write)
                && !user.may_use_key(b"config2", Access::Read)
        );

        assert!(User::with_rules("p", &["+client"]).may_run("client|kill"));
        assert!(User::with_rules("p", &["+@all"]).may_use_key(b"any", Access::ReadWrite));
    }

    #[test]
    fn the_last_matching_rule_applies() {
        let may_get = |rules: &[&str]| User::with_rules("p", rules).may_run("get");
        assert!(!may_get(&["+@all", "-get"]) && !may_get(&["+get", "-@all"]));
        assert!(may_get(&["-get", "+@all"]) && may_get(&["+@all", "-set"]));
    }

    #[test]
    fn r26_debug_shows_no_password() {
        let shown = std::format!("{:?}", User::with_rules("sesame", &["+get"]));
        assert!(!shown.contains("sesame"), "{shown}");
    }
}
