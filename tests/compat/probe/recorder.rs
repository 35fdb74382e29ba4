//! Metrics recorders that list the series they have seen and discard their values.

use std::{collections::BTreeSet, sync::Mutex};

/// Lines of the forms `KIND NAME unit UNIT`, `KIND NAME label KEY` and `KIND NAME value KEY=VALUE`.
/// Those that arrive through version 0.24 of the facade start with `0.24 `.
static SEEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

pub fn install() {
    metrics::set_global_recorder(latest::Lister).expect("no other recorder is installed");
    metrics_024::set_global_recorder(older::Lister).expect("no other recorder is installed");
}

pub fn to_json() -> String {
    serde_json::to_string(&*SEEN.lock().unwrap()).unwrap()
}

/// Defines a module with a recorder for one version of the facade.
macro_rules! recorder {
    ($module:ident, $facade:ident, $prefix:literal) => {
        mod $module {
            use $facade::{
                Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
            };

            use super::SEEN;

            const PREFIX: &str = $prefix;

            pub struct Lister;

            fn describe(kind: &str, name: &KeyName, unit: Option<Unit>) {
                SEEN.lock()
                    .unwrap()
                    .insert(format!("{PREFIX}{kind} {} unit {unit:?}", name.as_str()));
            }

            fn register(kind: &str, key: &Key) {
                let mut seen = SEEN.lock().unwrap();
                for label in key.labels() {
                    seen.insert(format!("{PREFIX}{kind} {} label {}", key.name(), label.key()));
                    seen.insert(format!(
                        "{PREFIX}{kind} {} value {}={}",
                        key.name(),
                        label.key(),
                        label.value()
                    ));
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
        }
    };
}

recorder!(latest, metrics, "");
recorder!(older, metrics_024, "0.24 ");
