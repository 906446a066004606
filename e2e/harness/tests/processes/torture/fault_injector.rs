//! Injects the planned faults, and records them.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use e2e::disk::Disk;
use e2e::network::CLIENTS;
use e2e::network::loss::Loss;
use e2e::{Cluster, Scenario};
use tokio::time::{Instant, sleep_until};

use crate::torture::plan::{Fault, PlannedFault, Round};

/// How long after a disk fault a node may exit because of it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Injects faults into a cluster.
pub struct FaultInjector<'a> {
    pub scenario: &'a Scenario,
    pub cluster: &'a mut Cluster,
    /// The file system of the last node.
    pub disk: &'a Disk,
    /// Whether packets can be dropped. Otherwise nodes are disconnected by removing routes, which
    /// always affects all other nodes.
    pub can_drop_packets: bool,
    /// Nodes that may exit because of a disk fault, and until when.
    may_exit_until: BTreeMap<usize, Instant>,
    /// The faults and other events, with the wall clock time that the nodes' logs have.
    pub events: Vec<String>,
}

impl<'a> FaultInjector<'a> {
    /// Creates an injector, and checks whether packets can be dropped.
    pub fn new(scenario: &'a Scenario, cluster: &'a mut Cluster, disk: &'a Disk) -> Self {
        let probe = cluster.drop_packets(&[(0, 1)], 1).and_then(Loss::end);
        if let Err(error) = &probe {
            scenario.log(format_args!(
                "packets cannot be dropped here, so routes are removed instead: {error:#}"
            ));
        }
        let can_drop_packets = probe.is_ok();
        Self {
            scenario,
            cluster,
            disk,
            can_drop_packets,
            may_exit_until: BTreeMap::new(),
            events: Vec::new(),
        }
    }

    /// Injects the faults of a round, and ends them all.
    pub async fn run(&mut self, round: &Round) -> anyhow::Result<()> {
        self.start_all()?;
        let start = Instant::now();
        let mut losses = Vec::new();
        let last = self.cluster.node_count() - 1;
        for PlannedFault { ends, fault, .. } in &round.faults {
            let node = match fault {
                Fault::DiskFull { .. } => last,
                Fault::FaultyDisk { node, .. } => *node,
                _ => continue,
            };
            let until = self.may_exit_until.entry(node).or_insert(start);
            *until = (*until).max(start + *ends + EXIT_TIMEOUT);
        }
        for (at, begins, fault) in round.steps() {
            sleep_until(start + at).await;
            if begins {
                self.record(fault.to_string());
                let loss = self.begin(fault).with_context(|| fault.to_string())?;
                losses.extend(loss.map(|loss| (fault, loss)));
            } else {
                self.end(fault).with_context(|| format!("cannot end the fault: {fault}"))?;
                let loss = losses.iter().position(|(of, _)| *of == fault).map(|at| losses.swap_remove(at).1);
                let lost = loss.map(Loss::end).transpose()?;
                let lost = lost.map_or_default(|lost| format!("; {lost} packets were dropped"));
                self.record(format!("ended: {fault}{lost}"));
            }
            self.check_running()?;
        }
        self.start_all()
    }

    /// Starts all stopped nodes.
    pub fn start_all(&mut self) -> anyhow::Result<()> {
        self.check_running()?;
        (0..self.cluster.node_count()).try_for_each(|node| self.start(node))
    }

    /// Checks that no node has exited by itself, except because of a disk fault.
    pub fn check_running(&mut self) -> anyhow::Result<()> {
        for node in 0..self.cluster.node_count() {
            if let Some(status) = self.cluster.exit_status(node)? {
                let is_excused = self.may_exit_until.get(&node).is_some_and(|until| Instant::now() < *until);
                ensure!(is_excused, "node {node} exited by itself with {status}");
                self.record(format!("node {node} exited because of a disk fault: {status}"));
            }
        }
        Ok(())
    }

    fn begin(&mut self, fault: &Fault) -> anyhow::Result<Option<Loss>> {
        let nodes = self.cluster.node_count();
        match fault {
            Fault::Killed(node) if self.cluster.is_running(*node)? => self.cluster.kill9(*node)?,
            Fault::Paused(node) if self.cluster.is_running(*node)? => self.cluster.pause(*node)?,
            Fault::Killed(_) | Fault::Paused(_) => {}
            Fault::PowerLost => self.cluster.kill9_all()?,
            Fault::CutOff(isolated) if !self.can_drop_packets => {
                isolated.iter().try_for_each(|node| self.cluster.cut(*node))?;
            }
            Fault::OneWayCut { node, .. } if !self.can_drop_packets => self.cluster.cut(*node)?,
            Fault::CutOff(isolated) => {
                let others = (0..nodes).filter(|node| !isolated.contains(node));
                let paths = others
                    .flat_map(|other| isolated.iter().flat_map(move |one| [(*one, other), (other, *one)]));
                return self.cluster.drop_packets(&paths.collect::<Vec<_>>(), 100).map(Some);
            }
            Fault::OneWayCut { node, to } => {
                return self.cluster.drop_packets(&[(*to, *node)], 100).map(Some);
            }
            Fault::PacketLoss { node, percent } => {
                let all = (0..nodes).filter(|other| other != node).chain([CLIENTS]);
                return self
                    .cluster
                    .drop_packets(&all.map(|from| (from, *node)).collect::<Vec<_>>(), *percent)
                    .map(Some);
            }
            Fault::LimitedBandwidth(node) => self.cluster.limit_bandwidth(*node, true)?,
            Fault::ClockOffset { node, seconds } => self.cluster.set_clock(*node, seconds * 1_000)?,
            Fault::DiskFull { mebibytes } => self.disk.fill(mebibytes << 20)?,
            Fault::FaultyDisk { node, what, after } => self.cluster.set_disk(*node, Some((*what, *after)))?,
        }
        Ok(None)
    }

    /// Ends a fault. Dropped packets are handled by [`Loss::end`].
    fn end(&mut self, fault: &Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Killed(node) => self.start(*node),
            Fault::PowerLost => self.start_all(),
            Fault::Paused(node) if self.cluster.is_running(*node)? => self.cluster.resume(*node),
            Fault::LimitedBandwidth(node) => self.cluster.limit_bandwidth(*node, false),
            Fault::ClockOffset { node, .. } => self.cluster.set_clock(*node, 0),
            Fault::DiskFull { .. } => self.disk.clear(),
            Fault::FaultyDisk { node, .. } => {
                self.cluster.set_disk(*node, None)?;
                self.cluster.forget_damage(*node)
            }
            Fault::CutOff(isolated) if !self.can_drop_packets => {
                isolated.iter().try_for_each(|node| self.cluster.heal(*node))
            }
            Fault::OneWayCut { node, .. } if !self.can_drop_packets => self.cluster.heal(*node),
            Fault::Paused(_) | Fault::CutOff(_) | Fault::OneWayCut { .. } | Fault::PacketLoss { .. } => {
                Ok(())
            }
        }
    }

    fn start(&mut self, node: usize) -> anyhow::Result<()> {
        if !self.cluster.is_running(node)? {
            self.cluster.spawn(node, &[])?;
        }
        Ok(())
    }

    /// Logs an event, and adds it to the list.
    pub fn record(&mut self, event: String) {
        self.scenario.log(&event);
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        let seconds = since.as_secs() % 86_400;
        let millis = since.subsec_millis();
        let hours = seconds / 3_600;
        let minutes = seconds / 60 % 60;
        let seconds = seconds % 60;
        self.events.push(format!("{hours:02}:{minutes:02}:{seconds:02}.{millis:03} {event}"));
    }
}
