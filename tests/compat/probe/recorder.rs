//! A metrics recorder that lists the series it has seen and discards their values.

use std::{collections::BTreeSet, sync::Mutex};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

/// Lines of the forms `KIND NAME unit UNIT`, `KIND NAME label KEY` and `KIND NAME value KEY=VALUE`.
static SEEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

struct Lister;

pub fn install() {
    metrics::set_global_recorder(Lister).expect("no other recorder is installed");
}

pub fn to_json() -> String {
    serde_json::to_string(&*SEEN.lock().unwrap()).unwrap()
}

fn describe(kind: &str, name: &KeyName, unit: Option<Unit>) {
    SEEN.lock().unwrap().insert(format!("{kind} {} unit {unit:?}", name.as_str()));
}

fn register(kind: &str, key: &Key) {
    let mut seen = SEEN.lock().unwrap();
    for label in key.labels() {
        seen.insert(format!("{kind} {} label {}", key.name(), label.key()));
        seen.insert(format!("{kind} {} value {}={}", key.name(), label.key(), label.value()));
    }
}

impl Recorder for Lister {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
        describe("counter", &name, unit);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
        describe("gauge", &name, unit);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
        describe("histogram", &name, unit);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        register("counter", key);
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        register("gauge", key);
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        register("histogram", key);
        Histogram::noop()
    }
}
