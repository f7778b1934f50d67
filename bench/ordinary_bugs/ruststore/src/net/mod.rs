//! The sockets and threads around a node.

mod api;
pub mod http;
mod json;
pub mod peers;

use crate::command::{NodeId, Op, Outcome};
use crate::message::Message;
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::Sender;
use std::{io, thread, time::Duration};

/// What the connection threads hand to the thread that owns the node.
pub enum Event {
    Peer {
        from: NodeId,
        message: Message,
    },
    Request {
        key: String,
        op: Op,
        answer: Sender<Outcome>,
    },
    Status {
        answer: Sender<String>,
    },
}

/// Serves each connection of a listener on a thread of its own.
pub fn listen(
    listener: TcpListener,
    events: Sender<Event>,
    serve: fn(TcpStream, Sender<Event>) -> io::Result<()>,
) {
    thread::spawn(move || loop {
        match listener.accept() {
            Ok((stream, _)) => {
                let events = events.clone();
                let _ = thread::Builder::new().spawn(move || serve(stream, events));
            }
            Err(_) => thread::sleep(Duration::from_millis(50)),
        }
    });
}
