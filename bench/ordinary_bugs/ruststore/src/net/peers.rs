//! TCP between peers: one connection for each direction, lossy when it breaks.

use super::Event;
use crate::codec::{frame, unframe, FRAME_HEADER};
use crate::command::NodeId;
use crate::message::Message;
use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::sync::mpsc::{sync_channel, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

/// An empty header. Its echo shows that the connection still works, so that a
/// dead one is replaced without waiting for TCP to notice.
const PING: [u8; FRAME_HEADER] = [0; FRAME_HEADER];
const PING_EVERY: Duration = Duration::from_millis(400);
const SILENCE: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_AFTER: Duration = Duration::from_millis(100);

/// Starts the sender for one peer, and returns its queue.
pub fn connect(own: NodeId, address: String) -> SyncSender<Message> {
    let (sender, queue) = sync_channel(4096);
    thread::spawn(move || {
        while transmit(own, &address, &queue).is_err() {
            queue.try_iter().for_each(drop);
            thread::sleep(RECONNECT_AFTER);
        }
    });
    sender
}

fn transmit(own: NodeId, address: &str, queue: &Receiver<Message>) -> io::Result<()> {
    let mut stream = address
        .to_socket_addrs()?
        .find_map(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).ok())
        .ok_or(io::ErrorKind::NotConnected)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(SILENCE))?;
    let mut echoes = stream.try_clone()?;
    thread::spawn(move || {
        while matches!(echoes.read(&mut [0; 64]), Ok(1..)) {}
        echoes.shutdown(Shutdown::Both)
    });
    let mut ping_at = Instant::now();
    loop {
        if Instant::now() >= ping_at {
            stream.write_all(&PING)?;
            ping_at = Instant::now() + PING_EVERY;
        }
        match queue.recv_timeout(PING_EVERY) {
            Ok(message) => stream.write_all(&frame(&(own, message)))?,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}

pub fn serve(stream: TcpStream, events: Sender<Event>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(SILENCE * 5))?;
    let mut reader = BufReader::new(&stream);
    loop {
        let mut header = PING;
        reader.read_exact(&mut header)?;
        if header == PING {
            // The sender may be gone, but what it sent before is still worth reading.
            let _ = (&stream).write_all(&[0]);
            continue;
        }
        let length = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
        let mut bytes = header.to_vec();
        reader
            .by_ref()
            .take(length.into())
            .read_to_end(&mut bytes)?;
        let (from, message) = unframe(&mut &bytes[..]).ok_or(io::ErrorKind::InvalidData)?;
        events
            .send(Event::Peer { from, message })
            .map_err(io::Error::other)?;
    }
}
