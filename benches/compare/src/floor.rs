//! The floor: the cost of the protocol without a library, on one thread with non-blocking sockets.
//!
//! An operation goes to all nodes at once. One variant continues after a quorum of replies, and
//! another after all of them. A third also combines the releases that are ready together.

use crate::measure::{Cpu, Figures};
use crate::peers::DELETE;
use crate::workloads::{Plan, contended_figures, latency_figures, throughput_figures};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::time::{Duration, Instant};

const DELETE_BATCH: &str = "local r={} for i=1,#KEYS do \
    r[i]=redis.call('GET',KEYS[i])==ARGV[i] and redis.call('DEL',KEYS[i]) or 0 end return r";
const MAX_BATCH: usize = 64;
/// The number of concurrent operations in `throughput`.
const SLOTS: usize = 200;

struct Node {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    /// The slot and operation number of each outstanding reply, in order.
    pending: VecDeque<(usize, u32)>,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    operation: u32,
    yes: usize,
    no: usize,
    busy: bool,
}

pub(crate) struct Floor {
    poll: Poll,
    events: Events,
    nodes: Vec<Node>,
    slots: Vec<Slot>,
    done: Vec<(usize, bool)>,
    need: usize,
    /// The digest of [`DELETE`].
    delete_digest: String,
}

fn command(args: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        let _infallible = write!(bytes, "${}\r\n{arg}\r\n", arg.len());
    }
    bytes
}

impl Floor {
    pub(crate) fn connect(ports: &[u16], need: usize) -> io::Result<Self> {
        let poll = Poll::new()?;
        let mut nodes = Vec::new();
        let mut delete_digest = String::new();
        for (index, port) in ports.iter().enumerate() {
            let mut stream = std::net::TcpStream::connect(("127.0.0.1", *port))?;
            stream.set_nodelay(true)?;

            stream.write_all(&command(&["SCRIPT", "LOAD", DELETE]))?;
            // The reply is `$40\r\n`, the digest and `\r\n`.
            let mut reply = [0; 47];
            stream.read_exact(&mut reply)?;
            delete_digest = String::from_utf8_lossy(&reply[5..45]).into_owned();

            stream.set_nonblocking(true)?;
            let mut stream = TcpStream::from_std(stream);
            poll.registry()
                .register(&mut stream, Token(index), Interest::READABLE)?;
            nodes.push(Node {
                stream,
                input: Vec::new(),
                output: Vec::new(),
                pending: VecDeque::new(),
            });
        }

        let events = Events::with_capacity(16);
        Ok(Self {
            poll,
            events,
            nodes,
            slots: vec![Slot::default(); SLOTS],
            done: Vec::new(),
            need,
            delete_digest,
        })
    }

    fn set(resource: &str, token: &str, ttl: &str) -> Vec<u8> {
        command(&["SET", resource, token, "NX", "PX", ttl])
    }

    fn delete(&self, resource: &str, token: &str) -> Vec<u8> {
        command(&["EVALSHA", &self.delete_digest, "1", resource, token])
    }

    /// Starts the slot's next operation by queuing `bytes` for all nodes.
    fn start(&mut self, slot: usize, bytes: &[u8]) {
        let state = &mut self.slots[slot];
        *state = Slot {
            operation: state.operation.wrapping_add(1),
            yes: 0,
            no: 0,
            busy: true,
        };
        for node in &mut self.nodes {
            node.output.extend_from_slice(bytes);
            node.pending.push_back((slot, state.operation));
        }
    }

    /// Releases the locks of `slots` with one script. `names` has each slot's resource and token.
    fn start_batch(&mut self, slots: &[usize], names: &[(String, String)]) {
        let count = slots.len().to_string();
        let mut args = vec!["EVAL", DELETE_BATCH, &count];
        args.extend(slots.iter().map(|slot| names[*slot].0.as_str()));
        args.extend(slots.iter().map(|slot| names[*slot].1.as_str()));
        let mut script = command(&args);
        for slot in slots {
            // The first slot carries the bytes, and each awaits one element of the reply.
            self.start(*slot, &std::mem::take(&mut script));
        }
    }

    /// Writes queued output, then waits for replies and reads them. Appends decided operations to
    /// `done`.
    pub(crate) fn poll_once(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        for node in self.nodes.iter_mut().filter(|node| !node.output.is_empty()) {
            match node.stream.write(&node.output) {
                Ok(count) => {
                    node.output.drain(..count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }

        self.poll.poll(&mut self.events, timeout)?;
        let tolerated = self.nodes.len() - self.need;
        for event in &self.events {
            let node = &mut self.nodes[event.token().0];
            let mut buffer = [0; 16 * 1024];
            loop {
                match node.stream.read(&mut buffer) {
                    Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                    Ok(count) => {
                        node.input.extend_from_slice(&buffer[..count]);
                        if count == buffer.len() {
                            continue;
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error),
                }
                break;
            }

            let mut from = 0;
            // Every reply is a single line: `+OK`, `:1`, `$-1` or `_`.
            while let Some(len) = node.input[from..].iter().position(|byte| *byte == b'\n') {
                let is_yes = matches!(&node.input[from..from + 2], b"+O" | b":1");
                let is_array_header = node.input[from] == b'*';
                from += len + 1;
                if is_array_header {
                    continue;
                }

                let Some((slot, operation)) = node.pending.pop_front() else {
                    continue;
                };
                let state = &mut self.slots[slot];
                if state.operation != operation || !state.busy {
                    continue;
                }

                if is_yes {
                    state.yes += 1;
                } else {
                    state.no += 1;
                }
                if state.yes == self.need || state.no > tolerated {
                    state.busy = false;
                    self.done.push((slot, state.yes == self.need));
                }
            }
            node.input.drain(..from);
        }
        Ok(())
    }

    /// Runs one operation to completion and returns whether it succeeded.
    fn run(&mut self, bytes: &[u8]) -> io::Result<bool> {
        self.start(0, bytes);
        loop {
            self.poll_once(Some(Duration::from_secs(5)))?;
            if let Some((_, yes)) = self.done.pop() {
                return Ok(yes);
            }
        }
    }

    /// Reads the remaining replies to decided operations, for up to 200 ms.
    fn drain_replies(&mut self) -> io::Result<()> {
        let until = Instant::now() + Duration::from_millis(200);
        while Instant::now() < until
            && self
                .nodes
                .iter()
                .any(|node| !(node.pending.is_empty() && node.output.is_empty()))
        {
            self.poll_once(Some(Duration::from_millis(20)))?;
        }
        self.done.clear();
        Ok(())
    }

    pub(crate) fn latency(&mut self, plan: Plan) -> io::Result<Figures> {
        for warm in 0..200 {
            let resource = format!("warm:{warm:08}");
            self.run(&Self::set(
                &resource,
                "0123456789012345678901234567890123456789",
                "10000",
            ))?;
            let delete = self.delete(&resource, "0123456789012345678901234567890123456789");
            self.run(&delete)?;
        }

        let mut acquires = vec![];
        let mut releases = vec![];
        let mut cycles = vec![];
        let mut failed = 0;
        let cpu = Cpu::start();
        let until = Instant::now() + Duration::from_secs_f64(plan.seconds);
        for cycle in 0..plan.cycles {
            let resource = format!("alone:{cycle:08}");
            let token = format!("{cycle:040}");
            let set = Self::set(&resource, &token, "10000");
            let delete = self.delete(&resource, &token);
            let start = Instant::now();
            if start >= until {
                break;
            }

            let is_held = self.run(&set)?;
            let granted = Instant::now();
            let is_released = self.run(&delete)?;
            let end = Instant::now();

            failed += u64::from(!is_held || !is_released);
            acquires.push(granted - start);
            releases.push(end - granted);
            cycles.push(end - start);
        }

        let cpu_micros = cpu.micros();
        self.drain_replies()?;
        Ok(latency_figures(
            acquires, releases, cycles, failed, cpu_micros,
        ))
    }

    pub(crate) fn throughput(&mut self, plan: Plan, batches: bool) -> io::Result<Figures> {
        let names: Vec<_> = (0..SLOTS)
            .map(|slot| (format!("many:{slot}"), format!("{slot:040}")))
            .collect();
        let commands: Vec<(Vec<u8>, Vec<u8>)> = names
            .iter()
            .map(|(resource, token)| {
                (
                    Self::set(resource, token, "10000"),
                    self.delete(resource, token),
                )
            })
            .collect();

        let mut holding = [false; SLOTS];
        let cpu = Cpu::start();
        let start = Instant::now();
        let until = start + Duration::from_secs_f64(plan.seconds);
        for (slot, (set, _)) in commands.iter().enumerate() {
            self.start(slot, set);
        }

        let mut open = SLOTS;
        let mut cycles = 0;
        let mut failed = 0;
        let mut done = Vec::new();
        let mut releases = Vec::new();
        while open > 0 {
            self.poll_once(Some(Duration::from_secs(5)))?;
            let should_stop = Instant::now() >= until;
            std::mem::swap(&mut done, &mut self.done);
            for (slot, yes) in done.drain(..) {
                failed += u64::from(!yes);
                if holding[slot] {
                    cycles += u64::from(yes);
                    holding[slot] = false;
                    if should_stop {
                        open -= 1;
                    } else {
                        self.start(slot, &commands[slot].0);
                    }
                } else {
                    holding[slot] = true;
                    if batches {
                        releases.push(slot);
                    } else {
                        self.start(slot, &commands[slot].1);
                    }
                }
            }
            for slots in releases.chunks(MAX_BATCH) {
                self.start_batch(slots, &names);
            }
            releases.clear();
        }

        let elapsed = start.elapsed();
        let cpu_micros = cpu.micros();
        self.drain_replies()?;
        Ok(throughput_figures(cycles, failed, elapsed, cpu_micros))
    }

    /// Simulates a FIFO queue of 50 waiters, each of which rejoins right after its release.
    pub(crate) fn contended(&mut self, plan: Plan) -> io::Result<Figures> {
        let start = Instant::now();
        let until = start + Duration::from_secs_f64(plan.seconds);
        let mut queue: VecDeque<(usize, Instant)> = (0..50).map(|waiter| (waiter, start)).collect();
        let mut waits = vec![Vec::new(); 50];
        let mut serial = 0;

        while Instant::now() < until
            && let Some((waiter, requested)) = queue.pop_front()
        {
            serial += 1;
            let token = format!("{serial:040}");
            if self.run(&Self::set("contended", &token, "10000"))? {
                waits[waiter].push(requested.elapsed());
                std::thread::sleep(Duration::from_millis(1));
            }
            let delete = self.delete("contended", &token);
            self.run(&delete)?;
            queue.push_back((waiter, Instant::now()));
        }

        self.drain_replies()?;
        Ok(contended_figures(waits, 0, plan.seconds))
    }
}
