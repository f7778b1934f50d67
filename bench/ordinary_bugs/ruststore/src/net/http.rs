//! HTTP/1.1 with keep-alive.

use super::{api, Event};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{channel, Sender};

const MAX_LINE: u64 = 8192;
const MAX_BODY: usize = 1 << 20;

pub fn serve(stream: TcpStream, events: Sender<Event>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(&stream);
    loop {
        let start = line(&mut reader)?;
        let (mut length, mut close) = (0, start.ends_with("HTTP/1.0"));
        while let Some((name, value)) = line(&mut reader)?.to_lowercase().split_once(':') {
            match name {
                "content-length" => length = value.trim().parse().unwrap_or(usize::MAX),
                "transfer-encoding" => length = usize::MAX,
                "connection" => close |= value.trim() == "close",
                _ => {}
            }
        }
        if length > MAX_BODY {
            return respond(&stream, api::error(400, "bad-length"));
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        let reply = handle(&start, &String::from_utf8_lossy(&body), &events);
        respond(&stream, reply.ok_or(io::ErrorKind::BrokenPipe)?)?;
        if close {
            return Ok(());
        }
    }
}

fn line(reader: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    reader.take(MAX_LINE).read_line(&mut line)?;
    let whole = line
        .strip_suffix('\n')
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(whole.trim_end().into())
}

fn handle(start: &str, body: &str, events: &Sender<Event>) -> Option<(u16, String)> {
    let mut words = start.split(' ');
    let (method, path) = (words.next()?, words.next()?);
    if (method, path) == ("GET", "/status") {
        let (answer, status) = channel();
        events.send(Event::Status { answer }).ok()?;
        return Some((200, status.recv().ok()?));
    }
    let Some((key, op)) = api::parse(method, path, body) else {
        return Some(api::error(400, "bad-request"));
    };
    let (answer, outcome) = channel();
    events.send(Event::Request { key, op, answer }).ok()?;
    Some(api::render(outcome.recv().ok()?))
}

fn respond(mut stream: &TcpStream, (status, body): (u16, String)) -> io::Result<()> {
    let reason = match status {
        200 => "OK",
        400 => "Bad Request",
        409 => "Conflict",
        503 => "Service Unavailable",
        _ => "Gateway Timeout",
    };
    let headers = format!(
        "Content-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    stream.write_all(format!("HTTP/1.1 {status} {reason}\r\n{headers}\r\n\r\n{body}").as_bytes())
}
