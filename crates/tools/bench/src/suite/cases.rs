//! The cases of the suite, and the figures that each reports.

use crate::arguments::Shape;
use std::fmt;

/// More partitions than nodes in the largest cluster that the suite starts by default.
const MANY_PARTITIONS: u16 = 32;

/// The shape of a cluster. A peer without clustering always runs as one process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Layout {
    pub(super) nodes: u16,
    /// `None` is the default.
    pub(super) partitions: Option<u16>,
    /// Whether `cluster.route_summaries` covers the clients' subscriptions.
    pub(super) has_summary: bool,
    /// Whether each device has a user and a password of its own.
    pub(super) has_device_users: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Load {
    Idle,
    /// Queries to one node, at a fixed rate or at the maximum.
    Status {
        rate: Option<u32>,
    },
    /// Connects to all nodes, each with an optional subscription of its own.
    Connect {
        subscribe: bool,
    },
    /// Subscriptions on one node.
    Subscriptions,
    /// 50 clients or pairs, with publishers and subscribers on different nodes if there are several.
    Publish {
        shape: Shape,
        qos: u8,
        persistent: bool,
        rate: Option<u32>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Figure {
    Rate,
    Cpu,
    CpuBeyondIdle,
    /// Near 100 %, the single thread of the load generator limits the rate.
    GeneratorCpu,
    Latency,
    IdleCpu,
    NodeMemory,
    RouteMemory,
}

#[derive(Debug)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) layout: Layout,
    pub(super) load: Load,
    pub(super) figures: &'static [Figure],
    /// False for the cases that only compare Rollcall's cluster sizes.
    pub(super) has_peers: bool,
}

/// Returns the cases, with those of one layout next to each other. `sizes` are the node counts of the larger clusters.
pub(super) fn all(sizes: &[u16]) -> Vec<Case> {
    use Figure::{Cpu, CpuBeyondIdle, GeneratorCpu, IdleCpu, Latency, NodeMemory, Rate, RouteMemory};
    use Shape::{FanIn, FanOut, Pairs};

    let [one, three] =
        [1, 3].map(|nodes| Layout { nodes, partitions: None, has_summary: false, has_device_users: false });
    let compared =
        |name: &str, layout, load, figures| Case { name: name.to_owned(), layout, load, figures, has_peers: true };
    let persistent = |shape, rate| Load::Publish { shape, qos: 1, persistent: true, rate };
    let clean = |shape, qos, rate| Load::Publish { shape, qos, persistent: false, rate };

    let full_load: &[Figure] = &[Rate, Cpu, GeneratorCpu];
    let connecting = Load::Connect { subscribe: false };
    let mut cases = vec![
        compared(
            "connects, a password per device",
            Layout { has_device_users: true, ..three },
            connecting,
            &[Rate, Cpu],
        ),
        compared("clean sessions, QoS 1 at 1 000/s", one, clean(Pairs, 1, Some(1000)), &[Latency]),
        compared("clean sessions, pairs, QoS 0", one, clean(Pairs, 0, None), full_load),
        compared("clean sessions, pairs, QoS 1", one, clean(Pairs, 1, None), full_load),
        compared("clean sessions, 50 to one, shared, QoS 1", one, clean(FanIn, 1, None), full_load),
        compared("clean sessions, one to 50, QoS 0", one, clean(FanOut, 0, None), full_load),
        compared("clean sessions, QoS 0 at 20 000/s", one, clean(Pairs, 0, Some(20_000)), &[Cpu]),
        compared("clean sessions, QoS 1 at 20 000/s", one, clean(Pairs, 1, Some(20_000)), &[Cpu]),
        compared("idle cluster", three, Load::Idle, &[IdleCpu, NodeMemory]),
        compared("status, 64 connections", three, Load::Status { rate: None }, &[Rate, CpuBeyondIdle]),
        compared("status at 2 000/s", three, Load::Status { rate: Some(2000) }, &[Cpu, Latency]),
        compared("persistent QoS 1 at 2 000/s", three, persistent(Pairs, Some(2000)), &[Cpu, Latency]),
        compared("persistent QoS 1, full load", three, persistent(Pairs, None), &[Rate]),
        compared("persistent QoS 1, 50 to one, shared", three, persistent(FanIn, None), &[Rate, Cpu]),
        compared("connects, 100 in flight", three, connecting, &[Rate, Cpu]),
    ];

    let own = |name: &str, layout: Layout, load, figures| Case {
        name: format!("{name}, {layout}"),
        layout,
        load,
        figures,
        has_peers: false,
    };

    let subscribing = Load::Connect { subscribe: true };
    cases.push(own("connect and subscribe", three, subscribing, &[Rate, CpuBeyondIdle]));

    let largest = sizes.iter().max().map(|nodes| Layout { nodes: *nodes, ..three });
    let larger = sizes.iter().map(|nodes| Layout { nodes: *nodes, ..three }).filter(|layout| *layout != three);
    let partitioned = [three].into_iter().chain(largest.filter(|largest| *largest != three));
    for layout in larger.chain(partitioned.map(|layout| Layout { partitions: Some(MANY_PARTITIONS), ..layout })) {
        cases.push(own("idle", layout, Load::Idle, &[IdleCpu]));
        cases.push(own("status", layout, Load::Status { rate: None }, &[CpuBeyondIdle]));
        cases.push(own("connect and subscribe", layout, subscribing, &[Rate, CpuBeyondIdle]));
        if Some(layout) == largest {
            cases.push(own("subscriptions of another node", layout, Load::Subscriptions, &[RouteMemory]));
        }
    }

    if let Some(layout) = largest.map(|layout| Layout { has_summary: true, ..layout }) {
        cases.push(own("connect and subscribe", layout, subscribing, &[Rate, CpuBeyondIdle]));
        cases.push(own("subscriptions of another node", layout, Load::Subscriptions, &[RouteMemory]));
    }

    cases
}

impl Figure {
    pub(super) fn unit(self) -> &'static str {
        match self {
            Figure::Rate => "per second",
            Figure::Cpu => "µs CPU",
            Figure::CpuBeyondIdle => "µs CPU beyond idle",
            Figure::GeneratorCpu => "generator, % of a core",
            Figure::Latency => "p50, ms",
            Figure::IdleCpu => "% of a core per node",
            Figure::NodeMemory => "MB per node",
            Figure::RouteMemory => "bytes each",
        }
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.nodes, if self.nodes == 1 { "node" } else { "nodes" })?;
        self.partitions.map_or(Ok(()), |partitions| write!(f, ", {partitions} partitions"))?;
        f.write_str(if self.has_summary { ", route summary" } else { "" })
    }
}
