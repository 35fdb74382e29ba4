//! A `tracing` subscriber that records every span and event, and panics on request.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt::Debug,
    sync::{Mutex, MutexGuard, Once, PoisonError},
};

use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
    subscriber::set_global_default,
};

/// A span, or an event.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) level: Level,
    /// The index of the parent span.
    pub(crate) parent: Option<usize>,
    pub(crate) fields: BTreeMap<&'static str, String>,
    /// The number of handles to the span. Zero once it has closed.
    pub(crate) handles: usize,
}

impl Entry {
    pub(crate) fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }
}

/// Returns all recorded entries. The first call installs the subscriber.
pub(crate) fn told() -> Vec<Entry> {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| set_global_default(Collector).unwrap());
    entries().clone()
}

/// Returns the entries called `name` whose `field` equals `value`, with their indices.
pub(crate) fn find(name: &str, field: &str, value: &str) -> Vec<(usize, Entry)> {
    let is_meant = |entry: &Entry| entry.name == name && entry.field(field) == value;
    told().into_iter().enumerate().filter(|(_, entry)| is_meant(entry)).collect()
}

/// Returns the children of the span at index `place`.
pub(crate) fn within(place: usize) -> Vec<Entry> {
    told().into_iter().filter(|entry| entry.parent == Some(place)).collect()
}

/// The subscriber panics on any event for this resource, or inside a span for it.
pub(crate) const UNBEARABLE: &str = "unbearable";

struct Collector;

static ENTRIES: Mutex<Vec<Entry>> = Mutex::new(Vec::new());

thread_local! {
    static ENTERED: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

fn entries() -> MutexGuard<'static, Vec<Entry>> {
    ENTRIES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn place(id: &Id) -> usize {
    usize::try_from(id.into_u64()).unwrap() - 1
}

fn keep(
    metadata: &'static Metadata<'static>,
    parent: Option<&Id>,
    is_contextual: bool,
    record: impl FnOnce(&mut dyn Visit),
) -> (usize, Entry) {
    let around = || ENTERED.with_borrow(|entered| entered.last().copied());
    let parent = parent.map(place).or_else(|| is_contextual.then(around)?);
    let mut fields = Fields(BTreeMap::new());
    record(&mut fields);
    let (name, level) = (metadata.name(), *metadata.level());
    let entry = Entry { name, level, parent, fields: fields.0, handles: 1 };
    let mut entries = entries();
    entries.push(entry.clone());
    (entries.len(), entry)
}

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("quorlock") || metadata.target().starts_with("telemetry")
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let record = |fields: &mut dyn Visit| span.record(fields);
        let (id, _) = keep(span.metadata(), span.parent(), span.is_contextual(), record);
        Id::from_u64(id.try_into().unwrap())
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        let mut fields = Fields(BTreeMap::new());
        values.record(&mut fields);
        entries()[place(span)].fields.extend(fields.0);
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let record = |fields: &mut dyn Visit| event.record(fields);
        let (_, entry) = keep(event.metadata(), event.parent(), event.is_contextual(), record);
        let around = entry.parent.map(|parent| entries()[parent].clone());
        let is_about = |entry: &Entry| entry.field("quorlock.resource") == UNBEARABLE;
        assert!(!is_about(&entry) && !around.as_ref().is_some_and(is_about), "as it was asked to");
    }

    fn enter(&self, span: &Id) {
        ENTERED.with_borrow_mut(|entered| entered.push(place(span)));
    }

    fn exit(&self, _: &Id) {
        ENTERED.with_borrow_mut(Vec::pop);
    }

    fn clone_span(&self, span: &Id) -> Id {
        entries()[place(span)].handles += 1;
        span.clone()
    }

    fn try_close(&self, span: Id) -> bool {
        let handles = &mut entries()[place(&span)].handles;
        *handles -= 1;
        *handles == 0
    }
}

struct Fields(BTreeMap<&'static str, String>);

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }
}
