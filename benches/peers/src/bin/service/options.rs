//! The command-line arguments.

use std::time::Duration;

use crate::{
    Result,
    case::Case,
    contender::Contender,
    support::arguments::{list, time},
    tail::Load,
};

pub struct Options {
    /// The selected cases, with their measured times.
    pub cases: Vec<Case>,
    pub tails: Vec<Load>,
    /// [`Contender::NoLock`], followed by the selected contenders.
    pub contenders: Vec<Contender>,
}

impl Options {
    pub fn parse(arguments: &[String]) -> Result<Self> {
        let mut cases = Case::ALL.to_vec();
        let mut tails = Load::ALL.to_vec();
        let mut contenders = Contender::ALL.to_vec();
        let mut seconds = None;
        for argument in arguments {
            match argument.split_once('=') {
                Some(("cases", names)) => {
                    let known =
                        Case::ALL.iter().map(|it| it.name).chain(Load::ALL.map(|it| it.name));
                    let names = list(names, &known.map(|name| (name, name)).collect::<Vec<_>>())?;
                    cases.retain(|case| names.contains(&case.name));
                    tails.retain(|load| names.contains(&load.name));
                }
                Some(("contenders", names)) => contenders = list(names, &Contender::by_name())?,
                Some(("seconds", text)) => seconds = Some(time(text)?),
                None if argument == "--test" => seconds = Some(Duration::from_millis(50)),
                _ => {
                    let expected = "cases=, contenders=, seconds= or --test";
                    return Err(format!("unknown argument {argument}; expected {expected}").into());
                }
            }
        }
        for case in &mut cases {
            case.time = seconds.unwrap_or(case.time);
        }
        for load in &mut tails {
            load.time = seconds.unwrap_or(load.time);
        }
        contenders.retain(|contender| *contender != Contender::NoLock);
        contenders.insert(0, Contender::NoLock);
        Ok(Self { cases, tails, contenders })
    }
}
