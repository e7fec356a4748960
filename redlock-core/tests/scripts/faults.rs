//! The faults that a row's set-up can contain.
//!
//! | Fault | Meaning |
//! | --- | --- |
//! | `full` | The server has reached `maxmemory` |
//! | `deny(del)` | The ACL denies the command |
//! | `fail(get)`, `fail(get,b)` | The command fails with `FAULT`, on any key or on that key |
//! | `disabled(del)` | The server lacks the command |
//! | `evict(set,a)` | The key disappears just before the script first calls the command |
//! | `steal(set,a)` | The key gets the value `stolen` at that point: scripts are not atomic |
//! | `migrating` | The slot is migrating, so the server refuses commands on missing keys |
//! | `redis6` | Redis 6.2, which has neither `PEXPIRE … GT` nor `redis.acl_check_cmd` |
//! | `compatible` | A server without `redis.acl_check_cmd` that is not Redis |
//! | `lingers(a)` | The key has expired, but no write has removed it. Setting its expiry fails |

use redlock_sim::{Condition, Server};

/// Keys that expire during a script.
#[derive(Debug)]
pub(crate) struct Expiry {
    /// The number of the script's call, from 1, before which the keys expire.
    pub(crate) before_call: usize,
    pub(crate) keys: Vec<String>,
    /// A key stays once the script has given it this TTL, because no client relies on it for longer.
    pub(crate) new_ttl: u64,
}

#[derive(Default, PartialEq)]
pub(crate) struct Faults {
    is_full: bool,
    failing_commands: Vec<String>,
    acl_rules: Vec<String>,
    /// The fields of the table that `faults.lua` receives.
    lua_fields: Vec<String>,
}

impl Faults {
    pub(crate) fn add(&mut self, fault: &str) {
        let words: Vec<_> = fault.split_terminator(['(', ',', ')']).collect();
        match words[..] {
            ["full"] => self.is_full = true,
            ["lingers", key] => self.lua_fields.push(format!("lingers = '{key}'")),
            ["deny", command] => self.acl_rules.push(format!("-{command}")),
            ["fail", ref command @ ..] => self.failing_commands.push(command.join(" ")),
            ["disabled", command] => self.lua_fields.push(format!("disabled = '{command}'")),
            [name @ ("evict" | "steal"), command, key] => {
                let field = format!("{name} = {{ before = '{command}', key = '{key}' }}");
                self.lua_fields.push(field);
            }
            ["migrating" | "redis6" | "compatible"] => {
                self.lua_fields.push(format!("{fault} = true"));
            }
            _ => panic!("`{fault}` is not a key state, a key or a fault"),
        }
    }

    pub(crate) fn add_expiry(&mut self, expiry: &Expiry) {
        self.lua_fields.push(format!(
            "expiry = {{ before_call = {}, keys = {{ '{}' }}, new_ttl = {} }}",
            expiry.before_call,
            expiry.keys.join("', '"),
            expiry.new_ttl,
        ));
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn acl(&self) -> Vec<&str> {
        let mut rules = vec!["+@all", "&*"];
        rules.extend(self.acl_rules.iter().map(String::as_str));
        rules
    }

    pub(crate) fn inject(&self, server: &mut Server) {
        if self.is_full {
            server.set_condition(Some(Condition::Oom));
        }
        for command in &self.failing_commands {
            server.fail_in_scripts(command, "FAULT injected by the test");
        }
    }

    /// Returns the script, preceded by a replacement for `redis` if a fault needs one.
    pub(crate) fn wrap(&self, script: &str) -> String {
        if self.lua_fields.is_empty() {
            return script.into();
        }
        self.replace_api(script)
    }

    /// Returns a script that runs `script` and replies with the number of its calls.
    pub(crate) fn wrap_to_count(&self, script: &str) -> String {
        self.replace_api(&format!(
            "pcall(function() {script} end) return redis.calls"
        ))
    }

    fn replace_api(&self, script: &str) -> String {
        let replacement = include_str!("faults.lua");
        let fields = self.lua_fields.join(", ");
        format!("local redis = (function(...) {replacement} end)({{ {fields} }}) {script}")
    }
}
