//! The registry of Lua scripts. Each file in `lua/` documents its keys, arguments and reply.
//!
//! `build.rs` resolves includes and removes comments and indentation. Every script follows these rules:
//!
//! - It is sent in full with `EVAL`, because a restart or `SCRIPT FLUSH` empties the server's cache (R18).
//! - It has no shebang. With one, `OOM`, `READONLY`, `MISCONF` and `NOREPLICAS` reject the whole script
//!   instead of only the affected command.
//! - It checks its keys before the first write and never alters a key of the wrong kind. If an auxiliary key
//!   holds other data, it returns a `KEYCOLLISION` error that names the key.
//! - It runs on Lua 5.1 and 5.4.

/// An entry of the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Script {
    /// The file name, without `.lua`.
    pub name: &'static str,
    /// The text that is sent to servers.
    pub text: &'static str,
}

/// Defines a constant for each script and lists it in [`ALL`].
macro_rules! scripts {
    ($($constant:ident = $name:literal,)*) => {
        $(
            #[doc = concat!("The text of `lua/", $name, ".lua`, as sent to servers.")]
            pub const $constant: &str = include_str!(concat!(env!("OUT_DIR"), "/", $name, ".lua"));
        )*

        /// All scripts. A test compares each of them on simulated and real servers.
        pub const ALL: &[Script] = &[
            $(Script { name: $name, text: $constant },)*
            Script { name: "line", text: LINE },
            Script { name: "stay", text: STAY },
        ];
    };
}

scripts! {
    RELEASE = "release",
    EXTEND = "extend",
    FIRST_SET = "first_set",
    SET_ALL = "set_all",
    ADOPT = "adopt",
    EXTEND_ALL = "extend_all",
    LOOK = "look",
    RELEASE_ALL = "release_all",
    FENCED_SET = "fenced_set",
    FENCED_ADOPT = "fenced_adopt",
    FENCED_COUNT = "fenced_count",
    FENCED_RAISE = "fenced_raise",
    FENCED_REPAIR = "fenced_repair",
}

/// Returns the name of the registered script with this text.
pub fn name_of(text: &[u8]) -> Option<&'static str> {
    ALL.iter().find(|script| script.text.as_bytes() == text).map(|script| script.name)
}

/// The part that reads `KEYS[i]` into `v`: a key of another type has no text, any other error ends the script as its answer.
macro_rules! read_value {
    () => {
        "local v=redis.pcall('get',KEYS[i]) \
if type(v)=='table' and v.err and not string.find(v.err,'WRONGTYPE',1,true) then return v end "
    };
}

/// The line of those who wait for the lock `KEYS[1]`, in the sorted set `KEYS[2]`: first come, first served.
///
/// With a ttl (`ARGV[2]`, ms) the token `ARGV[1]` takes a place in it, with the ticket `ARGV[4]` or, where that is 0, behind all
/// others. It is a `SET` that waits: as soon as the lock is free the first one in line gets it, for what is left of its ttl,
/// and is told so. The answer is an array: whether it has the lock, its ticket, whether others wait, 1 where it is
/// the first and 2 where the owner does not hear that, the owner's name, and for how long it has it (ms), or how long it is left free. 0 where the token
/// was there already: by another name of this node.
///
/// With a ttl of 0 it gives up its place and the lock, which stays for `ARGV[4]` ms all the same: 1 if it had that, else 0. Where it
/// takes a place again right behind that, which 0 in `ARGV[3]` says, there is nobody to be told.
///
/// Where `ARGV[3]` is 0 a lock that is free stays so, where it is above 1 for so many milliseconds, whoever asks: those who stand in no
/// line find it then. The key is set before its owner is told, since who is told counts a vote.
///
/// A key of another type has an owner who hears nothing.
///
/// Whose place has ended has died, most likely, and is taken out by whoever comes: else an owner would not hear of those behind it.
///
/// Where a server has no memory left, a script that has written something may go on. [`FIRST_SET`] does, so that who comes new gets the
/// lock there: who waits has to get it, too, and writes before the place is taken.
///
/// No place lasts longer than 10 s, nor is a lock left free for so long: what is to last for more than 15 s was said before the server's clock was set back.
///
/// What is told, with the token and the key: `have` the lock is yours, `more` and others wait; `wait` others wait for what you have; `look`
/// you are the first, behind one who does not hear that; `free` you are the first, and it is left free for a moment; `open` you are the
/// first, and nobody has it any more.
/// Only who listens on this very server is told `have` or `more`. What is published goes to replicas and to the other members of a
/// cluster, too, where those may listen who have not followed a failover yet: they are told to ask again. Had they been told that they
/// have the lock, it would be given to the next one all the same. `NUMSUB` counts no monitor that listens to a pattern. Who may not use
/// the two tells nobody, and gives the lock to nobody else.
pub const LINE: &str = concat!(
    "local i,key,line,me,ttl,free,ticket,call=1,KEYS[1],KEYS[2],ARGV[1],tonumber(ARGV[2]),tonumber(ARGV[3]),tonumber(ARGV[4]),redis.call \
local t=call('time') \
local now=t[1]*1000+math.floor(t[2]/1000) \
local left \
local function first() \
local token=call('zrangebyscore',line,'(0','+inf','LIMIT',0,1)[1] \
left=token and -(call('zscore',line,'~'..token) or 0)-now \
if token and left<=0 then call('zrem',line,token,'~'..token) return first() end \
left=token and math.min(left,15000) \
return token \
end \
local function tell(word,token) \
local id='redlock:'..string.sub(token,1,16) \
local hears=(redis.pcall('pubsub','numsub',id)[2] or 0)>0 \
local n=redis.pcall('publish',id,(hears and word or 'open')..string.sub(token,1,40)..key) \
return hears and type(n)=='number' and n>0 \
end \
",
    read_value!(),
    "local owner=type(v)=='table' and '@' or v \
local mine=owner==me \
if ttl==0 then \
call('zrem',line,me,'~'..me) \
if mine and ticket>0 then call('pexpire',key,ticket) free=0 elseif mine then call('del',key) end \
if mine then owner=false end \
if ARGV[3]=='0' then return mine and 1 or 0 end \
else \
if ticket==0 then ticket=math.max(1e9,tonumber(call('zrevrange',line,0,0,'WITHSCORES')[2] or 0))+1 end \
call('pexpire',line,10000) \
if mine or call('zadd',line,'NX',ticket,me,-now-ttl,'~'..me)==0 then return 0 end \
call('pexpire',line,10000) \
end \
local held,next=owner,first() \
if free>1 then call('zadd',line,-now-free,'@free') if not next then call('pexpire',line,free) end end \
local rests=-(call('zscore',line,'@free') or 0)-now \
if rests>15000 then rests=0 end \
while free==1 and rests<=0 and next and not owner do \
local token,px=next,left \
call('zrem',line,token,'~'..token,'@free') \
next=first() \
call('set',key,token,'PX',px) \
if token==me or tell(next and 'more' or 'have',token) then owner=token else call('del',key) end \
end \
while next and next~=me and not owner and not tell(rests>0 and 'free' or 'open',next) do call('zrem',line,next,'~'..next) next=first() end \
local place=next==me and rests>0 and 1 or 0 \
if held and next and (ttl==0 or next==me) then \
local hears=tell('wait',held) \
if next==me then place=hears and 1 or 2 elseif not hears then tell('look',next) end \
end \
if ttl==0 then return mine and 1 or 0 end \
return {owner==me and 1 or 0,ticket,next and next~=me and 1 or 0,place,string.sub(owner or '',1,24),owner and call('pttl',key) or math.max(rests,-2)}"
);

/// Keeps the place of `ARGV[1]` in the line `KEYS[2]` for `ARGV[2]` (ms) from now on, and answers as [`LINE`] does. It is 0, and
/// nothing is changed, where that has more to do: the place is gone, nobody alive is before it, or nobody has the lock, which is not left
/// free for a moment either.
///
/// Thousands who wait for one lock do hardly anything else, and this costs a node a sixth of taking a place anew. That the line lasts is
/// up to the first in it.
pub const STAY: &str = "local call,key,line,me=redis.call,KEYS[1],KEYS[2],ARGV[1] \
local v=redis.pcall('get',key) \
if type(v)=='table' then return 0 end \
local first=call('zrangebyscore',line,'(0','+inf','LIMIT',0,1)[1] \
if not first or first==me then return 0 end \
local t=call('time') \
local now=t[1]*1000+math.floor(t[2]/1000) \
if -(call('zscore',line,'~'..first) or 0)<=now then return 0 end \
local left=v and call('pttl',key) or -(call('zscore',line,'@free') or 0)-now \
if not v and (left<=0 or left>15000) then return 0 end \
if call('zadd',line,'XX','CH',-now-ARGV[2],'~'..me)==0 then return 0 end \
return {0,0,0,0,string.sub(v or '',1,24),left}";
