//! Exports lock metrics to Prometheus while several threads compete for a few locks.
//!
//! The example starts three local servers. Run it with
//! `cargo run --features testing,metrics --example metrics`. It prints the metrics after five
//! seconds or, given an address such as `127.0.0.1:9184`, serves them there until interrupted.
//!
//! For an exporter that is built on `metrics` 0.24, enable the `metrics-024` feature instead.

use std::{
    error::Error,
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    thread,
    time::Duration,
};

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use quorlock::{Locker, testing::Servers};

fn main() -> Result<(), Box<dyn Error>> {
    // Install the recorder first, because the locker describes its metrics when it is created.
    let page = PrometheusBuilder::new().set_buckets(&SECONDS)?.install_recorder()?;

    let servers = Servers::start(3)?;
    // Map the resources to a few labels. Every distinct label is a time series that lasts as long
    // as the process.
    let kind = |resource: &[u8]| {
        let kind = resource.split(|byte| *byte == b'/').next()?;
        Some(String::from_utf8_lossy(kind).into_owned())
    };
    let locker = Locker::builder().nodes(servers.tcp_urls()).resource_in_metrics(kind).connect()?;
    for _ in 0..8 {
        let locker = locker.clone();
        thread::spawn(move || work(&locker));
    }

    match std::env::args().nth(1) {
        Some(address) => serve(&TcpListener::bind(address)?, &page)?,
        None => thread::sleep(Duration::from_secs(5)),
    }
    println!("{}", page.render());
    Ok(())
}

fn work(locker: &Locker) {
    for order in (0..3).cycle() {
        let resource = format!("orders/{order}");
        let Ok(guard) = locker.lock(&resource).timeout(Duration::from_millis(50)).acquire() else {
            continue; // Failed acquires appear in the metrics too.
        };
        thread::sleep(Duration::from_millis(10)); // The job.
        drop(guard);
    }
}

/// Serves the metrics over HTTP. A real service would add a route to its web server.
fn serve(listener: &TcpListener, page: &PrometheusHandle) -> Result<(), Box<dyn Error>> {
    for stream in listener.incoming() {
        if let Err(error) = answer(stream?, page) {
            eprintln!("a client: {error}");
        }
    }
    Ok(())
}

fn answer(mut stream: TcpStream, page: &PrometheusHandle) -> io::Result<()> {
    let _ = stream.read(&mut [0; 4096])?; // Every request gets the same response.
    let text = page.render();
    page.run_upkeep();
    write!(stream, "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n")?;
    write!(stream, "Content-Length: {}\r\n\r\n{text}", text.len())
}

/// Histogram buckets in seconds, from a local round trip to a long wait.
const SECONDS: [f64; 9] = [0.0002, 0.0005, 0.001, 0.005, 0.02, 0.1, 0.5, 5.0, 60.0];
