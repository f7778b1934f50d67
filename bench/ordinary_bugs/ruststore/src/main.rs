//! The command line and the event loop.

use ruststore::disk::Directory;
use ruststore::mode::Modes;
use ruststore::net::{http, listen, peers, Event};
use ruststore::node::{Config, Node, Output};
use std::collections::BTreeMap;
use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::net::TcpListener;
use std::sync::mpsc::{channel, Receiver, SyncSender};
use std::time::{Duration, Instant};

const USAGE: &str = "usage: ruststore --mode MODE,... --id ID --data DIR --listen HOST:PORT \
                     --peer-listen HOST:PORT --peers ID=HOST:PORT,ID=HOST:PORT";
const TICK: Duration = Duration::from_millis(20);
const MAX_BATCH: usize = 256;

type Links = BTreeMap<usize, SyncSender<ruststore::message::Message>>;

fn main() {
    if let Err(error) = start() {
        eprintln!("ruststore: {error}\n{USAGE}");
        std::process::exit(2);
    }
}

fn start() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let option = |name: &str| {
        let pair = arguments.chunks_exact(2).find(|pair| pair[0] == name);
        pair.map(|pair| pair[1].as_str())
            .ok_or(format!("{name} is missing"))
    };
    let mode = Modes::parse(option("--mode").unwrap_or("plain")).ok_or("no such mode")?;
    let name = option("--id")?;
    let members = option("--peers")?
        .split(',')
        .map(|peer| peer.split_once('='));
    let mut members: BTreeMap<&str, &str> = members.collect::<Option<_>>().ok_or("bad --peers")?;
    members.insert(name, "");
    if !(3..=255).contains(&members.len()) {
        return Err("a cluster has 3 to 255 nodes".into());
    }

    // Nodes are numbered in the order of their names.
    let names: Vec<&str> = members.keys().copied().collect();
    let id = names.partition_point(|other| *other < name);
    let config = Config {
        id,
        nodes: names.len(),
        mode,
        seed: RandomState::new().hash_one(name),
    };
    let node = Node::open(
        config,
        Box::new(Directory::open(option("--data")?.as_ref())?),
        0,
    );

    let (sender, events) = channel();
    listen(
        TcpListener::bind(option("--peer-listen")?)?,
        sender.clone(),
        peers::serve,
    );
    listen(TcpListener::bind(option("--listen")?)?, sender, http::serve);
    let others = members.values().enumerate().filter(|(peer, _)| *peer != id);
    let links = others.map(|(peer, address)| (peer, peers::connect(id, address.to_string())));
    run(node, &names, name, events, links.collect())
}

fn run(mut node: Node, names: &[&str], name: &str, events: Receiver<Event>, links: Links) -> ! {
    let started = Instant::now();
    let mut clients = BTreeMap::new();
    let mut tickets = 0;
    let mut role = "";
    loop {
        let first = events.recv_timeout(TICK).ok();
        let batch: Vec<Event> = first
            .into_iter()
            .chain(events.try_iter().take(MAX_BATCH))
            .collect();
        node.set_time(started.elapsed().as_millis() as u64);
        for event in batch {
            match event {
                Event::Peer { from, message } if links.contains_key(&from) => {
                    node.receive(from, message)
                }
                Event::Peer { .. } => {}
                Event::Request { key, op, answer } => {
                    tickets += 1;
                    clients.insert(tickets, answer);
                    node.request(tickets, key, op);
                }
                Event::Status { answer } => {
                    let leader = node
                        .leader()
                        .map_or("null".into(), |id| format!("{:?}", names[id]));
                    let (role, applied) = (node.role(), node.applied());
                    let _ = answer.send(format!(
                        r#"{{"id":{name:?},"role":"{role}","leader":{leader},"applied":{applied}}}"#
                    ));
                }
            }
        }
        for output in node.step() {
            match output {
                Output::Send { to, message } => drop(links[&to].try_send(message)),
                Output::Answer { ticket, outcome } => {
                    let _ = clients.remove(&ticket).map(|client| client.send(outcome));
                }
            }
        }
        if role != node.role() {
            role = node.role();
            eprintln!("{name}: {role} at slot {}", node.applied());
        }
    }
}
