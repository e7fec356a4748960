//! `redlock status`: shows one lock on every node.

mod delay;
pub(super) mod slots;

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;

use crate::exit::{self, Exit, Failure};
use crate::guard::RunningGuard;
use crate::inspect::locks::{
    GrantId, KeyReport, KeyState, LockState, Reader, Remaining, StoredValue, Waiter, count_readers,
    merge_queues, merge_readers, possible_grants, read,
};
use crate::inspect::{NodeResult, Nodes, REPAIR_TIME};
use crate::layout::Layout;
use crate::options::NodeOptions;
use crate::quorum::majority;
use crate::table::Table;
use crate::text::{escape, quoted_arg, span};
use crate::{clock, errors, out, token};

/// Show who holds a lock and who is waiting for it
///
/// Reads the key of RESOURCE on every node and changes nothing. Clients appear under their
/// --client-name, or under the name that a program has given this lock. The ID identifies the grant
/// for `redlock unlock --id`. Tokens are truncated, because a whole token allows releasing the
/// lock.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = "\
Examples:
  redlock status lock:deploy
  redlock status --watch lock:deploy
  redlock status --slots 3 lock:encode
  redlock status --json lock:deploy | jq -nr 'input | .state'
  redlock status --json lock:deploy | jq -n 'input | .waiting | length'

States:
  held     a quorum of nodes stores the same value
  free     the key is absent from a quorum of nodes
  split    no value has a quorum, and too few nodes are free to form one
  unknown  too few nodes could be read

A lock that `redlock run --keep-on-success` has kept is held too. Its holder's
name starts with `succeeded:`, and the JSON field `kept` is true.

A free lock can be unavailable while a server may have lost locks. Such a server
is named first, with the time for which it refuses the default TTLs: 10s for
`redlock run`, and 10m for `redlock acquire`. The JSON state is still `free`,
and the field `acquire_delay_ms` has the time until a quorum grants the latter.

With --slots, the state is free if any slot is free.

Exit codes:
  0    the state is held, free or split
  64   invalid arguments
  69   the state is still unknown after retrying transient faults for 5s")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// Print JSON with stable field names
    #[arg(long)]
    pub(crate) json: bool,
    /// Refresh every second until interrupted
    #[arg(long)]
    pub(crate) watch: bool,
    /// Show the N slots of a lock that is used with `redlock run --slots N`
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(crate) slots: Option<u8>,
    /// Lock name
    #[arg(value_name = "RESOURCE")]
    pub(crate) resource: OsString,
}

pub(super) const UNKNOWN_WAITERS: &str =
    "the waiters could not be read; that needs `+eval +time +zrangebyscore +zscore`";

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Moves the cursor home and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

/// The output of `--json`. The field names are stable and documented in `docs/cli-json.md`.
#[derive(Debug, Serialize)]
struct Status {
    resource: String,
    state: &'static str,
    holder: Option<String>,
    id: Option<GrantId>,
    token: Option<String>,
    redlock_token: Option<bool>,
    held_on: usize,
    held_since: Option<u64>,
    quorum: usize,
    remaining_ms: Option<u64>,
    expires: Option<bool>,
    fence: Option<String>,
    acquire_delay_ms: Option<u128>,
    kept: bool,
    shared: bool,
    readers: Vec<Reading>,
    waiting: Option<Vec<Waiting>>,
    nodes: Vec<Node>,
}

#[derive(Debug, Serialize)]
pub(super) struct Waiting {
    client: Option<String>,
    token: String,
    waits_on: usize,
    shared: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct Reading {
    client: Option<String>,
    token: String,
    held_on: usize,
    held_since: Option<u64>,
    remaining_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Node {
    address: String,
    state: &'static str,
    holder: Option<String>,
    id: Option<GrantId>,
    token: Option<String>,
    redlock_token: Option<bool>,
    is_holder: bool,
    remaining_ms: Option<u64>,
    expires: Option<bool>,
    fence: Option<String>,
    guard: Option<RunningGuard>,
    acquire_guard: Option<RunningGuard>,
    error: Option<String>,
}

pub(crate) fn run(args: &StatusArgs) -> Result<Exit, Failure> {
    token::refuse_as_name(&args.resource)?;
    let nodes = Nodes::new(&args.node)?;
    let key = nodes.key(&args.resource)?;

    loop {
        let refresh = match args.slots {
            Some(count) => show_slots(args, &nodes, count)?,
            None => show_lock(args, &nodes, &key)?,
        };
        if !args.watch || !refresh.is_output_open {
            let is_unknown = refresh.state == LockState::Unknown.name();
            return Ok(Exit(if is_unknown { exit::UNAVAILABLE } else { 0 }));
        }
        thread::sleep(WATCH_INTERVAL);
    }
}

/// The result of showing the state once.
struct Refresh {
    state: &'static str,
    /// `false` if the reader has closed the pipe.
    is_output_open: bool,
}

fn show_lock(args: &StatusArgs, nodes: &Nodes, key: &Bytes) -> Result<Refresh, Failure> {
    let found = read_lock(nodes, key, Retry::of(args));
    let lock_state = LockState::of_reports(&found);
    let status = Status::new(&args.resource, &found, &lock_state, nodes.quorum());

    let is_output_open = print(args, &status, || {
        let hint = slots::hint(nodes, &args.resource, &found);
        let headline = headline(&args.resource, &lock_state, &found);
        let caveat = delay::caveat(&lock_state, &found);
        let summary = Layout::of_stdout().paragraph("", &(headline + &hint + &caveat));
        let guards = delay::guards(&status.nodes);
        format!("{guards}{summary}\n{}", status.text())
    })?;
    Ok(Refresh {
        state: status.state,
        is_output_open,
    })
}

fn show_slots(args: &StatusArgs, nodes: &Nodes, count: u8) -> Result<Refresh, Failure> {
    let slots = slots::Slots::read(nodes, &args.resource, count, Retry::of(args))?;
    let is_output_open = print(args, &slots, || slots.text(&args.resource))?;
    Ok(Refresh {
        state: slots.state,
        is_output_open,
    })
}

/// Whether a read is repeated after transient faults.
#[derive(Clone, Copy)]
pub(super) enum Retry {
    Never,
    WhileUnknown,
}

impl Retry {
    const fn of(args: &StatusArgs) -> Self {
        // `--watch` shows a fault at once, and retries by refreshing.
        if args.watch {
            Self::Never
        } else {
            Self::WhileUnknown
        }
    }
}

/// Reads a key on every node.
fn read_lock(nodes: &Nodes, key: &Bytes, retry: Retry) -> Vec<NodeResult<KeyReport>> {
    nodes.query_until(
        |node| read(node, key),
        |found| match retry {
            Retry::Never => true,
            Retry::WhileUnknown => LockState::of_reports(found) != LockState::Unknown,
        },
    )
}

/// Prints one refresh. Returns `false` if the reader has closed the pipe.
fn print(
    args: &StatusArgs,
    json: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<bool, Failure> {
    // Rendering can query the nodes, so it comes first. The screen would be empty meanwhile.
    let text = if args.json { None } else { Some(text()) };
    if args.watch && out::stdout_is_terminal() {
        out::print(CLEAR)?;
    }

    match text {
        Some(text) => out::print(&text),
        None => out::print_json(json),
    }
}

/// Summarises the state of the lock.
pub(super) fn headline(
    resource: &OsStr,
    lock_state: &LockState,
    found: &[NodeResult<KeyReport>],
) -> String {
    let resource = quoted_arg(resource);
    let count = found.len();

    match lock_state {
        LockState::Held {
            by,
            on: held_on,
            remaining,
        } => {
            let until = match remaining {
                Remaining::For(left) => format!("expires in {}", span(*left)),
                Remaining::Forever if !by.is_redlock_token() => "has no TTL".to_owned(),
                Remaining::Forever => "has no TTL, so redlock did not create it".to_owned(),
                Remaining::Unknown => "TTL unknown".to_owned(),
            };
            let holder = holder_or_readers(by, found);

            let age = age(by.requested_at());
            let held = match age {
                Some(age) if by.is_kept() => format!("kept after a success {} ago, ", span(age)),
                Some(age) => format!("requested {} ago, ", span(age)),
                None => String::new(),
            };
            let hint = missing_key_hint(age, found);
            format!(
                "{resource} is held by {holder} on {held_on} of {count} nodes; {held}{until}{hint}"
            )
        }
        LockState::Free { leftovers: 0 } => format!("{resource} is free"),
        LockState::Free { leftovers } => format!(
            "{resource} is free on a quorum, but {leftovers} of {count} nodes have a key: from an \
             ended lock, an attempt in progress, or a live holder with a different node list \
             (compare with `redlock check --like`)"
        ),
        LockState::Split { .. } if non_strings(found) >= majority(count) => format!(
            "{resource} is not a string key on {} of {count} nodes: it is application data, or a \
             lock of a library such as Redisson",
            non_strings(found)
        ),
        LockState::Split { free_in } => {
            let when = match free_in {
                Remaining::For(left) => format!("The keys expire within {}", span(*left)),
                Remaining::Forever => {
                    "One of the keys has no TTL and may be application data".to_owned()
                }
                Remaining::Unknown => "The TTLs of the keys are unknown".to_owned(),
            };
            format!(
                "{resource} is split: no value has a quorum of the {count} nodes, and too few \
                 nodes are free. {when}. A client with a different node list may hold the lock{}",
                possible_holders(found)
            )
        }
        LockState::Unknown => {
            let faults = found.iter().filter_map(|node| node.result.as_ref().err());
            let failed = faults.clone().count();
            let advice = errors::timeout_advice(faults, errors::TIMEOUT)
                .map(|advice| format!("; {advice}"))
                .unwrap_or_default();
            format!(
                "the state of {resource} is unknown: {failed} of {count} nodes could not be \
                 read{advice}{}",
                possible_holders(found)
            )
        }
    }
}

/// Names the grants that `unlock --id` would delete, for a lock without a proven holder. Their keys
/// can block all clients.
fn possible_holders(found: &[NodeResult<KeyReport>]) -> String {
    let names: BTreeSet<String> = possible_grants(found).into_iter().map(holder).collect();
    if names.is_empty() {
        return String::new();
    }
    format!(". It may be held by {}", Vec::from_iter(names).join(" or "))
}

/// Points out the nodes that lack the key of a lock that was requested `age` ago.
fn missing_key_hint(age: Option<Duration>, found: &[NodeResult<KeyReport>]) -> String {
    // The holder of a recent lock may not have repaired those nodes yet.
    if age.is_none_or(|age| age <= REPAIR_TIME) {
        return String::new();
    }

    match count_keys(found, |key| *key == KeyState::Free) {
        0 => String::new(),
        missing => format!(
            ". The key is missing on {missing} of the other nodes: either the holder does not \
             renew it, or it uses a different node list (compare with `redlock check --like`)"
        ),
    }
}

/// Returns the reports of the nodes that could be read.
fn reports(found: &[NodeResult<KeyReport>]) -> impl Iterator<Item = &KeyReport> {
    found.iter().filter_map(|node| node.result.as_ref().ok())
}

fn readers(found: &[NodeResult<KeyReport>]) -> Vec<Reader> {
    let leases = reports(found).flat_map(|report| &report.leases);
    merge_readers(leases, found.len())
}

pub(super) fn waiter_label(name: String, is_shared: bool) -> String {
    if is_shared {
        format!("{name} (shared)")
    } else {
        name
    }
}

/// Counts the nodes whose key satisfies the predicate.
fn count_keys(found: &[NodeResult<KeyReport>], predicate: impl Fn(&KeyState) -> bool) -> usize {
    reports(found)
        .filter(|report| predicate(&report.key))
        .count()
}

/// Counts the nodes on which the key is not a string.
fn non_strings(found: &[NodeResult<KeyReport>]) -> usize {
    count_keys(found, |key| matches!(key, KeyState::NotAString(_)))
}

/// Returns the time since the holder requested the lock, or `None` if that is unknown or in the
/// future.
fn age(requested_at: Option<Duration>) -> Option<Duration> {
    clock::unix_time().checked_sub(requested_at?)
}

/// Names the holder of a value, or counts the readers if it is the marker of a shared lock.
pub(super) fn holder_or_readers(by: &StoredValue, found: &[NodeResult<KeyReport>]) -> String {
    if by.is_marker() {
        count_readers(&readers(found))
    } else {
        holder(by)
    }
}

fn holder(by: &StoredValue) -> String {
    let masked = by.masked();
    let id = by.id().map_or_default(|id| format!(", ID {id}"));
    match by.client_name() {
        Some(name) => format!("{name} (token {masked}{id})"),
        None if by.is_redlock_token() => format!("an unnamed client (token {masked}{id})"),
        None => "a value that redlock did not write".to_owned(),
    }
}

impl Status {
    fn new(
        resource: &OsStr,
        found: &[NodeResult<KeyReport>],
        lock_state: &LockState,
        quorum: usize,
    ) -> Self {
        let (by, held_on) = lock_state.holder().unzip();
        let ttl = TtlFields::of(lock_state.remaining());
        let readers = readers(found);
        let fences = reports(found).filter_map(|report| report.fence.as_ref());

        // A queue that no node could read must not be shown as empty.
        let mut queues = reports(found)
            .filter_map(|report| report.queue.as_ref())
            .peekable();
        let waiting = if queues.peek().is_some() {
            let waiters = merge_queues(queues, lock_state, &readers);
            Some(waiters.iter().map(Waiting::new).collect())
        } else {
            None
        };

        Self {
            resource: resource.to_string_lossy().into_owned(),
            state: lock_state.name(),
            holder: by.and_then(StoredValue::client_name),
            id: by.and_then(StoredValue::id),
            token: by.and_then(StoredValue::token),
            redlock_token: by.map(StoredValue::is_redlock_token),
            held_on: held_on.unwrap_or(0),
            held_since: by
                .and_then(StoredValue::requested_at)
                .map(|requested_at| requested_at.as_secs()),
            quorum,
            remaining_ms: ttl.remaining_ms,
            expires: ttl.expires,
            // Compare the decimal strings by numeric value.
            fence: fences.max_by_key(|number| (number.len(), *number)).cloned(),
            acquire_delay_ms: delay::of_acquire(found).map(|delay| delay.as_millis()),
            kept: by.is_some_and(StoredValue::is_kept),
            shared: lock_state.is_shared(),
            readers: readers.iter().map(Reading::new).collect(),
            waiting,
            nodes: found
                .iter()
                .map(|node| Node::new(node, lock_state))
                .collect(),
        }
    }

    /// Renders the node table, the readers, the queue and the node faults.
    fn text(&self) -> String {
        // A terminal has no room for a client name in each row. The summary names the holder.
        let has_client_column = Layout::of_stdout().width.is_none();
        let mut tables = vec![self.node_table(has_client_column)];
        if !has_client_column {
            tables.extend(self.other_clients_table());
        }

        if !self.readers.is_empty() {
            tables.push(reader_table(&self.readers));
        }
        match &self.waiting {
            Some(waiting) if !waiting.is_empty() => tables.push(queue_table(waiting)),
            // Printing nothing would mean that no client waits.
            None if self.held_on > 0 => {
                tables.push(Layout::of_stdout().paragraph("", UNKNOWN_WAITERS));
            }
            Some(_) | None => {}
        }
        tables.join("\n") + &faults(&self.nodes)
    }

    fn node_table(&self, has_client_column: bool) -> String {
        let mut header = vec!["node", "state", "token"];
        if has_client_column {
            header.push("client");
        }
        header.push("expires in");
        if self.fence.is_some() {
            header.push("fence");
        }

        let mut table = Table::default();
        table.row(header);
        for node in &self.nodes {
            let state = if node.is_holder && node.state == "held" {
                "holder".to_owned()
            } else {
                node.state.to_owned()
            };
            let left = match (node.remaining_ms, node.expires) {
                (Some(millis), _) => span(Duration::from_millis(millis)),
                (None, Some(_)) => "no TTL".to_owned(),
                (None, None) if node.error.is_some() || node.state == "free" => String::new(),
                (None, None) => "unknown".to_owned(),
            };

            let token = node.token.clone().unwrap_or_default();
            let mut cells = vec![node.address.clone(), state, token];
            if has_client_column {
                cells.push(node.holder.clone().unwrap_or_default());
            }
            cells.extend([left, node.fence.clone().unwrap_or_default()]);
            table.row(cells.into_iter().map(escape));
        }
        table.render()
    }

    /// Names the clients that have a key but not the lock, if there are any.
    fn other_clients_table(&self) -> Option<String> {
        let mut rows = BTreeSet::new();
        for node in &self.nodes {
            if !node.is_holder
                && let Some(token) = &node.token
                && let Some(client) = &node.holder
            {
                rows.insert([token, client].map(escape));
            }
        }
        if rows.is_empty() {
            return None;
        }

        let mut table = Table::default();
        table.row(["token", "client"]);
        for row in rows {
            table.row(row);
        }
        Some(table.render())
    }
}

/// Lists why nodes could not be read, after an empty line. The reasons are too long for a table.
fn faults<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> String {
    let layout = Layout::of_stdout();

    let mut faults = Vec::new();
    for node in nodes {
        let Some(error) = &node.error else {
            continue;
        };

        // With `--slots`, a node has the same fault for every slot.
        let fault = layout.paragraph("", &escape(format!("{}: {error}", node.address)));
        if !faults.contains(&fault) {
            faults.push(fault);
        }
    }

    if faults.is_empty() {
        return String::new();
    }
    format!("\n{}", faults.concat())
}

fn reader_table(readers: &[Reading]) -> String {
    let mut table = Table::default();
    table.row(["reader", "token", "on nodes", "expires in", "requested"]);

    for reader in readers {
        let left = reader.remaining_ms.map(Duration::from_millis);
        let age = age(reader.held_since.map(Duration::from_secs));
        table.row([
            reader.client.clone().unwrap_or_default(),
            reader.token.clone(),
            reader.held_on.to_string(),
            left.map_or_default(span),
            age.map(|age| format!("{} ago", span(age)))
                .unwrap_or_default(),
        ]);
    }
    table.render()
}

fn queue_table(waiting: &[Waiting]) -> String {
    let mut table = Table::default();
    table.row(["waiting", "client", "token", "on nodes"]);

    for (position, waiter) in (1..).zip(waiting) {
        table.row([
            position.to_string(),
            waiter_label(waiter.client.clone().unwrap_or_default(), waiter.shared),
            waiter.token.clone(),
            waiter.waits_on.to_string(),
        ]);
    }
    table.render()
}

impl Waiting {
    pub(super) fn new(waiter: &Waiter) -> Self {
        Self {
            client: waiter.value.client_name(),
            token: waiter.value.masked(),
            waits_on: waiter.node_count(),
            shared: waiter.value.is_reader(),
        }
    }
}

impl Reading {
    pub(super) fn new(Reader { value, node_count }: &Reader) -> Self {
        Self {
            client: value.client_name(),
            token: value.masked(),
            held_on: *node_count,
            held_since: value.requested_at().map(|time| time.as_secs()),
            remaining_ms: TtlFields::of(Some(value.remaining())).remaining_ms,
        }
    }
}

impl Node {
    fn new(node: &NodeResult<KeyReport>, lock_state: &LockState) -> Self {
        let found = node.result.as_ref().ok();
        let key = found.map(|found| &found.key);
        let held = key.and_then(KeyState::held);
        let ttl = TtlFields::of(key.and_then(KeyState::remaining));

        Self {
            address: node.address.to_string(),
            state: match key {
                Some(KeyState::Free) => "free",
                Some(KeyState::Held(held)) if held.is_redlock_token() => "held",
                Some(KeyState::Held(_)) => "foreign",
                Some(KeyState::NotAString(_)) => "not-a-string",
                None => "unknown",
            },
            holder: held.and_then(StoredValue::client_name),
            id: held.and_then(StoredValue::id),
            token: held.and_then(StoredValue::token),
            redlock_token: held.map(StoredValue::is_redlock_token),
            is_holder: held.is_some_and(|held| lock_state.is_held_by(held)),
            remaining_ms: ttl.remaining_ms,
            expires: ttl.expires,
            fence: found.and_then(|found| found.fence.clone()),
            guard: found.and_then(|found| found.guard),
            acquire_guard: found.and_then(|found| found.acquire_guard),
            error: node.result.as_ref().err().map(ToString::to_string),
        }
    }
}

/// The JSON fields that describe a TTL. Both are `None` if it is unknown.
#[derive(Default)]
pub(super) struct TtlFields {
    pub(super) remaining_ms: Option<u64>,
    pub(super) expires: Option<bool>,
}

impl TtlFields {
    pub(super) fn of(remaining: Option<Remaining>) -> Self {
        match remaining {
            Some(Remaining::For(left)) => Self {
                remaining_ms: u64::try_from(left.as_millis()).ok(),
                expires: Some(true),
            },
            Some(Remaining::Forever) => Self {
                remaining_ms: None,
                expires: Some(false),
            },
            Some(Remaining::Unknown) | None => Self::default(),
        }
    }
}
