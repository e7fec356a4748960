//! Checks `SET … IFEQ` on Valkey, where the client extends locks with it.

use redlock_test::{RealServer, Reply, on_all_versions};

/// Reproduces the defect of Redis 8.6.2 and 8.8.0, which reply `damaged` or crash. With `"XX"` in
/// place of `"IFEQ", i`, they reply `correct`. Run it only on an empty, disposable server.
const SET_WHILE_SHRINKING: &str = r#"
for round = 1, 10 do
  local function key(i) return ARGV[1] .. ":" .. round .. ":" .. i end
  for i = 1, 116 do redis.call("SET", key(i), i) end
  for i = 17, 116 do redis.call("DEL", key(i)) end -- The table starts to shrink.
  for i = 1, 8 do redis.call("SET", key(i), i, "IFEQ", i, "PX", 99999) end
  for i = 1, 16 do
    if redis.call("GETDEL", key(i)) ~= tostring(i) then return "damaged " .. key(i) end
  end
end
return "correct"
"#;

/// One long script would outlast the reply timeout on a busy machine.
const CALLS: u32 = 30;

#[redlock_test::requires(servers)]
#[test]
fn r22_the_conditional_set_leaves_other_keys_intact() {
    on_all_versions(|program| {
        let server = RealServer::start(program, &[]);
        let is_valkey = server.text(&["INFO", "server"]).contains("valkey_version:");
        let probe = server.ask(&["SET", "probe", "1", "IFEQ", "1"]);

        // The other servers run the control.
        let script = if is_valkey && matches!(probe, Reply::Bulk(None)) {
            SET_WHILE_SHRINKING.to_owned()
        } else {
            SET_WHILE_SHRINKING.replace(r#""IFEQ", i"#, r#""XX""#)
        };

        for call in 0..CALLS {
            let reply = server.text(&["EVAL", &script, "0", &call.to_string()]);
            assert_eq!(reply, "correct");
        }
    });
}
