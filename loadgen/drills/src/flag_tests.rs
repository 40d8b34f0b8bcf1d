//! Tests of the commands' flags. They are here because this crate sees all of them, and the
//! program's own crate builds no unit tests.

use clap::Parser;

#[derive(Parser, Debug)]
enum Cli {
    Run(Box<loadgen_load::run::RunArgs>),
    Search(Box<loadgen_load::search::SearchArgs>),
    Channel(Box<loadgen_simulators::ChannelArgs>),
    Sustain(Box<crate::sustain::SustainArgs>),
    Demo(Box<crate::soak::DemoArgs>),
    Drill(Box<crate::drill::DrillArgs>),
    Examine(Box<crate::examine::ExamineArgs>),
    LiveDrill(Box<crate::live::LiveArgs>),
}

#[test]
fn every_duration_accepts_a_unit_and_a_bare_number_keeps_its_meaning() {
    // Each `A|B` is one value, without and with a unit.
    for line in [
        "run --config c --rate 1 --duration 90|1m30s --warmup 0.5|500ms --deadline 2|2s \
         --follow 60|1m --expire 3600|1h --tick-us 2000|2ms --arrival daily:60|daily:1m",
        "run --config c --rate 1 --arrival spike:60+2=3|spike:1m+2s=3",
        "run --config c --rate 1 --arrival ramp:0=1,60=2|ramp:0s=1,1m=2",
        "search --config c --goal p99=1s --step-seconds 60|1m",
        "sustain --rate 1 --duration 600|10m --warmup 2|2s --follow 3|3s --tick-us 50|50us",
        "demo --seconds 5|5s",
        "drill steady --duration 60|1m --minutes 120|2h --round-trip 100|0.1s",
        "examine http://127.0.0.1:1 --token t --patience 60|1m",
        "live-drill --config c --merchants M --profile p --simulator s --duration 60|1m \
         --rto 0.5|500ms --audit-timeout 120|2m",
        "channel --config c --late 1%:2000|1%:2s --outage 5:60|5s:1m --bill-skew -60|-1m \
         --reversal-lag 60|1m --rotate-at 120|2m",
    ] {
        let [bare, with_units] = [0, 1].map(|at| {
            let args = line.split(' ').map(|arg| arg.split('|').nth(at).unwrap_or(arg));
            let cli = Cli::try_parse_from(std::iter::once("loadgen").chain(args));
            format!("{:?}", cli.unwrap_or_else(|error| panic!("{line}: {error}")))
        });
        assert_eq!(bare, with_units);
    }
}
