//! Sees every change of the cluster's objects and holds it against the laws. It knows what is stored, who wrote it and
//! what the record says; never what the machine believes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Read as _;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use kapr::core::policy::OnDeferred;
use kapr::core::share::Share;
use serde_json::Value;
use tokio::time::Instant;

use crate::invariants::{Broken, Law, holds};
use crate::scenario::World;

/// Who acts for the product, as `managedFields` names them.
pub const ACTORS: &str = "actor-";

/// What was so this long ago may still be what somebody acts on.
const NEWS_TAKE: Duration = Duration::from_secs(3);

/// That a pod had to leave is seen by then.
const SEEN_WITHIN: Duration = Duration::from_secs(15);

/// One pod as the cluster shows it.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is seen by itself")]
pub struct Pod {
    pub name: String,
    /// One of the workload's.
    pub ours: bool,
    /// Neither ended nor ending.
    pub there: bool,
    pub ready: bool,
    /// Its container is not ready: a silent node alone does not make it so.
    down: bool,
    /// What the spec asks for, and what the status shows.
    pub asks: Value,
    pub has: Value,
    /// The kubelet has not admitted what the spec asks for.
    pub withheld: bool,
    pub ready_since: Option<Instant>,
    /// The last change of what it asks for that was not the product's.
    pub edited: Option<Instant>,
    /// The last one was the product's.
    pub by_us: bool,
    /// A resize of ours restarts it, or is about to.
    restarting: bool,
    /// It is not ready because of that.
    pub away: bool,
    pub changed: Instant,
}

/// One run as its record and its patches tell it.
#[derive(Clone, Debug, Default)]
pub struct Run {
    pub steps: Vec<Share>,
    pub target: Value,
    pub step: usize,
    pub intents: BTreeSet<String>,
    /// What each pod had before the run, or before the ones that it superseded.
    pub before: BTreeMap<String, Value>,
    pub touched: BTreeSet<String>,
    pub ended: bool,
    pub ending: String,
    pub rolls_back: bool,
}

pub struct Witness {
    world: World,
    begun: Instant,
    pub pods: BTreeMap<String, Pod>,
    pub run: Option<Run>,
    /// Entries of the record that were read.
    read: BTreeSet<String>,
    wanted: usize,
    /// How many pods could be or are touched, as it was lately.
    bases: VecDeque<(Instant, usize)>,
    /// How many pods of those that nobody else keeps away the budget lets go, as it was lately.
    spare: VecDeque<(Instant, i64)>,
    evicted: BTreeSet<String>,
    /// Evicted by us, and without a successor that is ready.
    lost: usize,
    /// Something happened since the run was planned that can fill a node.
    pub stirred: bool,
    /// A pod that had what the run gave to it was killed for memory.
    killed_after: bool,
    /// When somebody else's pod had to leave for one of the run.
    displaced: Option<Instant>,
    pub broken: Vec<Broken>,
    pub story: Vec<(Duration, String)>,
}

impl Pod {
    /// What it has, whatever it asks for.
    fn had(&self) -> Value {
        if self.has.is_null() { self.asks.clone() } else { self.has.clone() }
    }
}

impl Witness {
    pub fn new(world: &World) -> Self {
        Self {
            world: world.clone(),
            begun: Instant::now(),
            pods: BTreeMap::new(),
            run: None,
            read: BTreeSet::new(),
            wanted: world.replicas,
            bases: VecDeque::new(),
            spare: VecDeque::new(),
            evicted: BTreeSet::new(),
            lost: 0,
            stirred: false,
            killed_after: false,
            displaced: None,
            broken: Vec::new(),
            story: Vec::new(),
        }
    }

    /// The story is told from now on.
    pub fn begin(&mut self) {
        (self.begun, self.story, self.broken) = (Instant::now(), Vec::new(), Vec::new());
    }

    pub fn tell(&mut self, words: impl Into<String>) {
        self.story.push((self.begun.elapsed(), words.into()));
    }

    pub fn breaks(&mut self, law: Law, words: impl Into<String>) {
        let words = words.into();
        self.tell(format!("BROKEN: {}: {words}", law.words()));
        self.broken.push(Broken { law, words });
    }

    /// The workload's pods that are there, by name.
    pub fn ours(&self) -> Vec<(&String, &Pod)> {
        let mut ours = self.pods.iter().filter(|(_, pod)| pod.ours && pod.there).collect::<Vec<_>>();
        ours.sort_by(|a, b| a.1.name.cmp(&b.1.name));
        ours
    }

    /// One change of one object.
    pub fn see(&mut self, plural: &str, before: Option<&Value>, after: Option<&Value>) {
        match plural {
            "pods" => self.see_pod(before, after),
            "configmaps" => self.read_record(after),
            // Whoever moves it on: it was asked for by the product.
            "evictionrequests" if before.is_none() => {
                let pod = after.and_then(|object| object["spec"]["target"]["pod"]["name"].as_str());
                if let Some(pod) = pod {
                    self.evicts(pod);
                }
            }
            "deployments" | "statefulsets" | "replicasets" if after.is_some_and(|o| o["metadata"]["name"] == "web") => {
                let replicas = after.and_then(|object| object["spec"]["replicas"].as_u64());
                self.wanted = replicas.and_then(|n| usize::try_from(n).ok()).unwrap_or(self.wanted);
                self.remember();
            }
            _ => {}
        }
    }

    fn see_pod(&mut self, before: Option<&Value>, after: Option<&Value>) {
        let object = after.or(before).expect("a change has an object");
        let uid = object["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let now = Instant::now();
        let seen = after.map(|object| look(object, self.pods.get(&uid), now));
        let Some(mut pod) = seen else {
            if let Some(pod) = self.pods.get_mut(&uid) {
                (pod.there, pod.ready, pod.changed) = (false, false, now);
            }
            self.remember();
            return;
        };
        let known = self.pods.get(&uid).cloned();
        if is_preempted(object) && !before.is_some_and(is_preempted) {
            let whose = if pod.ours { "the workload's own pod" } else { "somebody else's pod" };
            self.tell(format!("{whose} {} is ended for a resize", pod.name));
            if !pod.ours && self.run.as_ref().is_some_and(|run| !run.rolls_back) {
                self.displaced.get_or_insert(now);
                // Otherwise the plan could not know it: it is about the pods of the steps, not about those that take the place of
                // one without room.
                let takes_others = self.world.policy.on_deferred == OnDeferred::Skip;
                if !self.stirred && !takes_others {
                    self.breaks(Law::OthersStay, format!("{} had to leave", pod.name));
                }
            }
        }
        if let Some(known) = known.filter(|known| known.asks != pod.asks) {
            let writer = object["metadata"]["managedFields"].as_array().and_then(|all| all.last());
            let writer = writer.and_then(|last| last["manager"].as_str()).unwrap_or_default().to_owned();
            pod.by_us = writer.starts_with(ACTORS);
            self.tell(format!("{writer}: {} {}", pod.name, difference(&known.asks, &pod.asks)));
            if pod.by_us && pod.ours {
                self.patched(&uid, &known, &mut pod);
            } else {
                (pod.edited, pod.restarting) = (Some(now), false);
            }
        }
        self.note_readiness(&uid, &mut pod);
        self.pods.insert(uid, pod);
        self.remember();
        self.count_away();
    }

    /// The product changed what a pod asks for.
    fn patched(&mut self, uid: &str, known: &Pod, pod: &mut Pod) {
        let Some(run) = self.run.clone() else {
            self.breaks(Law::Intent, format!("{} was patched and there is no run", pod.name));
            return;
        };
        if !run.intents.contains(uid) {
            self.breaks(Law::Intent, format!("{} was patched and the record does not name it", pod.name));
        }
        // Nobody is taken away who is down already.
        if known.ready && self.restarts(known, pod) {
            pod.restarting = true;
            self.first_fall(uid, &pod.name);
        }
        let goes_back = run.before.get(uid).is_some_and(|before| *before == pod.asks);
        let run = self.run.as_mut().expect("there is one");
        run.before.entry(uid.to_owned()).or_insert_with(|| known.had());
        if goes_back || !run.touched.insert(uid.to_owned()) {
            return;
        }
        self.first_touch(uid, &pod.name);
    }

    /// No more pods than the step allows, of those that are there and those that could be touched.
    fn first_touch(&mut self, uid: &str, name: &str) {
        if let Some(since) = self.displaced.filter(|at| at.elapsed() > SEEN_WITHIN + self.world.darkness()) {
            let since = since.elapsed().as_secs();
            self.breaks(Law::OthersStay, format!("{name} is touched {since} s after somebody else's pod had to leave"));
            return;
        }
        let run = self.run.as_ref().expect("there is one");
        let is_left_out = |uid: &String, pod: &Pod| run.before.get(uid).is_some_and(|before| *before == pod.asks);
        let there = |(other, pod): &(&String, &Pod)| {
            run.touched.contains(*other) && (*other == uid || !is_left_out(other, pod))
        };
        let touched = self.ours().into_iter().filter(there).count();
        let base = self.bases.iter().map(|(_, base)| *base).max().unwrap_or(0);
        let share = run.steps.get(run.step).copied().unwrap_or(Share::Percent(100));
        let (allowed, step) = (share.of(base), run.step + 1);
        if touched > allowed {
            let words =
                format!("{name} is touched pod {touched}, and step {step} ({share}) allows {allowed} of {base}");
            self.breaks(Law::Share, words);
        }
    }

    /// Whether what it asks for now and does not have restarts the container.
    fn restarts(&self, before: &Pod, after: &Pod) -> bool {
        use crate::scenario::What;
        ["cpu", "memory"].into_iter().any(|resource| {
            let of = |block: &Value| ["requests", "limits"].map(|section| block[section][resource].clone());
            of(&before.has) != of(&after.asks)
                && self.world.has(|what| matches!(what, What::Restarts(name) if *name == resource))
        })
    }

    fn note_readiness(&mut self, uid: &str, pod: &mut Pod) {
        let was_ready = self.pods.get(uid).is_some_and(|known| known.ready);
        if !pod.ready && pod.down && pod.restarting {
            pod.away = true;
        }
        if pod.ready && (pod.away || pod.asks == pod.has) {
            (pod.away, pod.restarting) = (false, pod.restarting && pod.asks != pod.has);
        }
        if pod.ready && !was_ready && pod.ours && self.pods.contains_key(uid) {
            self.lost = self.lost.saturating_sub(1);
        }
        if !pod.there && self.evicted.remove(uid) && was_ready {
            self.lost += 1;
        }
    }

    pub fn is_killed(&mut self, name: &str) {
        self.tell(format!("{name} is killed for memory"));
        let target = self.run.as_ref().map(|run| &run.target);
        let has_values = |pod: &Pod| pod.by_us || target.is_some_and(|target| holds(&pod.has, target));
        self.killed_after |= self.pods.values().any(|pod| pod.there && pod.name == name && has_values(pod));
    }

    /// The product asked for this pod to leave.
    pub fn evicts(&mut self, name: &str) {
        let uid = self.pods.iter().find(|(_, pod)| pod.there && pod.name == name).map(|(uid, _)| uid.clone());
        self.tell(format!("the product evicts {name}"));
        self.evicted.extend(uid);
    }

    /// The budget lets nobody go at the moment.
    pub fn budget_is_spent(&self) -> bool {
        let away = i64::try_from(self.ours().iter().filter(|(_, pod)| pod.away).count() + self.lost).unwrap_or(0);
        self.spare.back().is_some_and(|(_, spare)| *spare <= away)
    }

    fn count_away(&mut self) {
        let names = self.ours().into_iter().filter(|(_, pod)| pod.away).map(|(_, pod)| pod.name.clone());
        let names = names.collect::<Vec<_>>();
        let away = names.len() + self.lost;
        // A rollback makes the room that successors lack, pod by pod.
        let rolls_back = self.run.as_ref().is_some_and(|run| run.rolls_back);
        let most = self.world.policy.max_unavailable.max(if rolls_back { self.lost + 1 } else { 0 });
        if away > most && !self.broken.iter().any(|broken| broken.law == Law::Unavailable) {
            let evicted = if self.lost > 0 { format!(", {} evicted", self.lost) } else { String::new() };
            let words = format!("restarting: [{}]{evicted}; --max-unavailable is {most}", names.join(", "));
            self.breaks(Law::Unavailable, words);
        }
    }

    /// No more pods are made to restart than the budget lets go at that moment.
    fn first_fall(&mut self, uid: &str, name: &str) {
        if self.world.budget().is_none() {
            return;
        }
        let others = self.ours().into_iter().filter(|(other, pod)| *other != uid && (pod.away || pod.restarting));
        let others = others.map(|(_, pod)| pod.name.clone()).collect::<Vec<_>>();
        let let_go = self.spare.iter().map(|(_, spare)| *spare).max().unwrap_or(0);
        if i64::try_from(others.len() + self.lost).unwrap_or(0) >= let_go {
            let others = others.join(", ");
            self.breaks(Law::Budget, format!("{name} has to restart beside [{others}]; the budget lets {let_go} go"));
        }
    }

    fn remember(&mut self) {
        let now = Instant::now();
        let touched = |uid: &String| self.run.as_ref().is_some_and(|run| run.touched.contains(uid));
        let ours = self.ours();
        let base = ours.iter().filter(|(uid, pod)| pod.ready || touched(uid)).count();
        let well = ours.iter().filter(|(_, pod)| pod.ready || pod.away).count() + self.lost;
        let well = i64::try_from(well).unwrap_or(0);
        let budget = self.world.budget().unwrap_or(0);
        let needed = i64::try_from(self.wanted.saturating_sub(budget)).unwrap_or(0);
        self.bases.push_back((now, base));
        self.spare.push_back((now, well - needed));
        let keep = NEWS_TAKE + self.world.darkness();
        forget_old(&mut self.bases, now, keep);
        forget_old(&mut self.spare, now, keep);
    }

    /// What the record says since it was last read.
    fn read_record(&mut self, after: Option<&Value>) {
        let Some(object) = after.filter(|o| o["metadata"]["name"].as_str().is_some_and(|n| n.starts_with("kapr-")))
        else {
            return;
        };
        let writes = object["binaryData"].as_object().into_iter().flatten();
        let writes = writes.filter(|(key, _)| key.starts_with('e') && !self.read.contains(*key));
        let writes = writes.map(|(key, packed)| (key.clone(), unpack(packed))).collect::<Vec<_>>();
        for (key, append) in writes {
            self.read.insert(key);
            for entry in append["entries"].as_array().into_iter().flatten() {
                self.read_entry(entry);
            }
        }
    }

    fn read_entry(&mut self, entry: &Value) {
        let kind = entry["entry"].as_str().unwrap_or_default();
        if kind == "runStarted" {
            let old = self.run.take().unwrap_or_default();
            let kept = if entry["supersedes"].is_null() { Run::default() } else { old };
            self.run = Some(Run {
                steps: serde_json::from_value(entry["policy"]["steps"].clone()).unwrap_or_default(),
                target: entry["target"]["app"].clone(),
                intents: kept.intents,
                before: kept.before,
                ..Run::default()
            });
        }
        let mut denied = None;
        if let Some(run) = &mut self.run {
            match kind {
                "taken" => {
                    run.step = entry["step"].as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or_default();
                    let pods = entry["pods"].as_array().into_iter().flatten();
                    run.intents.extend(pods.filter_map(|pod| pod["uid"].as_str()).map(str::to_owned));
                }
                "passed" => run.step = entry["step"].as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(0) + 1,
                "rollbackStarted" => (run.rolls_back, run.ended) = (true, false),
                "ended" => {
                    run.ended = true;
                    entry["ending"]["outcome"].as_str().unwrap_or_default().clone_into(&mut run.ending);
                }
                "denied" => denied = Some(entry["cause"].clone()),
                _ => {}
            }
        }
        if !matches!(kind, "taken" | "leftAlone") {
            let cause = entry["cause"]["reason"].as_str().map(|cause| format!(" ({cause})")).unwrap_or_default();
            self.tell(format!("record: {kind}{cause}"));
        }
        if let Some(cause) = denied
            && !crate::invariants::explains(&self.world, cause["reason"].as_str().unwrap_or_default(), self.killed_after)
        {
            self.breaks(Law::Denial, cause.to_string());
        }
    }
}

fn forget_old<T>(all: &mut VecDeque<(Instant, T)>, now: Instant, keep: Duration) {
    // The last value before the window still held when the window began.
    while all.len() > 1 && all[1].0 + keep < now {
        all.pop_front();
    }
}

fn unpack(packed: &Value) -> Value {
    let bytes = STANDARD.decode(packed.as_str().unwrap_or_default()).unwrap_or_default();
    let mut text = String::new();
    GzDecoder::new(&bytes[..]).read_to_string(&mut text).expect("the record is gzipped JSON");
    serde_json::from_str(&text).expect("the record is gzipped JSON")
}

fn is_preempted(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|condition| condition["reason"] == "PreemptionByScheduler")
}

fn look(object: &Value, known: Option<&Pod>, now: Instant) -> Pod {
    let (meta, status) = (&object["metadata"], &object["status"]);
    let ended = matches!(status["phase"].as_str(), Some("Failed" | "Succeeded"));
    let there = !ended && meta["deletionTimestamp"].is_null();
    let says = |kind: &str| {
        let conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.into_iter().any(|c| c["type"] == kind && c["status"] == "True")
    };
    let ready = says("Ready");
    let is_heard = status["observedGeneration"].as_u64() >= meta["generation"].as_u64();
    let seen = Pod {
        name: meta["name"].as_str().unwrap_or_default().to_owned(),
        ours: meta["labels"]["app"] == "web",
        there,
        ready: ready && there,
        down: status["containerStatuses"][0]["ready"] == false,
        asks: object["spec"]["containers"][0]["resources"].clone(),
        has: status["containerStatuses"][0]["resources"].clone(),
        withheld: says("PodResizePending") || !is_heard,
        ready_since: (ready && there).then_some(now),
        edited: None,
        by_us: false,
        restarting: false,
        away: false,
        changed: now,
    };
    let Some(known) = known else { return seen };
    Pod {
        ready_since: seen.ready_since.map(|now| known.ready_since.unwrap_or(now)),
        edited: known.edited,
        by_us: known.by_us,
        restarting: known.restarting,
        away: known.away && there,
        ..seen
    }
}

/// What changed between two blocks of resources, in words.
pub fn difference(before: &Value, after: &Value) -> String {
    let mut words = Vec::new();
    for section in ["requests", "limits"] {
        for resource in ["cpu", "memory"] {
            let (was, is) = (&before[section][resource], &after[section][resource]);
            if was != is {
                let text = |value: &Value| value.as_str().unwrap_or("none").to_owned();
                words.push(format!("{section}.{resource} {} -> {}", text(was), text(is)));
            }
        }
    }
    words.join(", ")
}
