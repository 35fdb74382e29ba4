//! Runs one case, in which the contenders take turns with the same arrivals.

use std::time::Duration;

use quorlock::testing::{Server, random::Random};

use crate::{
    Result,
    case::{Case, Condition},
    contender::Contender,
    distance::DistantNode,
    loss,
    process::{Service, Totals},
};

const WARM_UP: Duration = Duration::from_millis(100);

pub fn measure(
    case: &Case,
    contenders: &[Contender],
    servers: &[Server],
) -> Result<Vec<(Contender, Totals)>> {
    if case.condition == Condition::Distant {
        let node = DistantNode::start(&servers[0])?;
        let totals = measure_at(&[node.url()], case, contenders, servers)?;
        node.stop()?;
        return Ok(totals);
    }
    let urls: Vec<_> = servers[..case.nodes].iter().map(Server::tcp_url).collect();
    measure_at(&urls, case, contenders, servers)
}

fn measure_at(
    urls: &[String],
    case: &Case,
    contenders: &[Contender],
    servers: &[Server],
) -> Result<Vec<(Contender, Totals)>> {
    let services = contenders.iter().map(|contender| Service::start(*contender, urls));
    let mut services = services.collect::<Result<Vec<_>>>()?;
    let labels: Vec<_> = services.iter().map(Service::label).collect();
    eprintln!("{}: processes {}", case.name, labels.join(" "));

    match case.condition {
        Condition::Stopped => servers[0].pause()?,
        Condition::Loss => loss::start(10)?,
        Condition::Healthy | Condition::Distant => {}
    }
    let totals = alternate(case, &mut services);
    match case.condition {
        Condition::Stopped => servers[0].resume()?,
        Condition::Loss => loss::stop()?,
        Condition::Healthy | Condition::Distant => {}
    }
    Ok(contenders.iter().copied().zip(totals?).collect())
}

fn alternate(case: &Case, services: &mut [Service]) -> Result<Vec<Totals>> {
    let mut random = Random(1);
    let warm_up = arrivals(case.rate, WARM_UP.min(case.time), &mut random);
    for service in &mut *services {
        service.turn(&warm_up, &mut Totals::default())?;
    }
    let mut totals: Vec<_> = services.iter().map(|_| Totals::default()).collect();
    let mut order: Vec<_> = services.iter_mut().zip(&mut totals).collect();
    for _ in 0..case.turns() {
        let times = arrivals(case.rate, case.time / case.turns(), &mut random);
        // With a shuffle, no contender always follows the same one.
        order.sort_by_cached_key(|_| random.next());
        for (service, totals) in &mut order {
            service.turn(&times, totals)?;
        }
    }
    Ok(totals)
}

/// Draws independent uniform times, which form a Poisson process with a given number of arrivals.
fn arrivals(rate: u32, length: Duration, random: &mut Random) -> Vec<Duration> {
    let count = (length * rate).as_secs().max(1);
    let draw = |_| length.mul_f64(random.next() as f64 / u64::MAX as f64);
    let mut times: Vec<_> = (0..count).map(draw).collect();
    times.sort_unstable();
    times
}
