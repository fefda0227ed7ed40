//! Owners take a Volume from each other at random times over a faulty network, while the previous owner keeps working or has crashed.
//!
//! Each owner records the state after every operation. Its successor must find one of these states, and no earlier state than the last
//! state whose output has passed the gate.

use std::{
    collections::BTreeMap,
    io::Read as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use antidote::Mutex;
use tokio::{task::JoinHandle, time::sleep};

use super::{
    CREATE, SMALL, attach,
    bucket::{Dice, TestBucket},
    names, read_all,
};
use crate::{
    Contents, FileError, Handle, Loss, OpenOptions, Output, Position, Snapshot, Volume,
    format::{InodeId, blocks_of},
    planted::{Bug, PLANTED},
};

const SEEDS: u64 = 60;
const OWNERS: u64 = 6;

type State = BTreeMap<String, Arc<Vec<u8>>>;

#[derive(Default)]
struct World {
    /// The newest grant that has begun to attach, and the newest grant that has attached.
    attaching: AtomicU64,
    attached: AtomicU64,
    violation: Mutex<Option<String>>,
}

struct Owner {
    grant: u64,
    volume: Volume,
    world: Arc<World>,
    history: Arc<Mutex<History>>,
    dice: Dice,
}

struct History {
    states: Vec<State>,
    /// The index of the last state that a client was told about.
    acknowledged: usize,
}

#[test]
fn successors_find_every_acknowledged_change_and_replaced_owners_are_silent() {
    for seed in 0..SEEDS {
        assert_eq!(run(seed), None, "seed {seed}");
    }
}

#[test]
fn breaking_any_invariant_is_noticed() {
    for bug in [
        Bug::SplitOperations,
        Bug::UnconditionalBatches,
        Bug::OpenGate,
        Bug::UnconfirmedOutput,
        Bug::UnconfirmedFetches,
        Bug::BlocksDeletedFirst,
        Bug::GarbageReturns,
        Bug::DoubtMeansApplied,
        Bug::DoubtMeansLost,
        Bug::OlderGrantsReturn,
        Bug::MissingMeansEmpty,
    ] {
        PLANTED.set(Some(bug));
        let is_noticed = (0..SEEDS).any(|seed| run(seed).is_some());
        PLANTED.set(None);
        assert!(is_noticed, "{bug:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_under_writes_is_a_state_that_the_owner_had() {
    let only_a = ["a".to_owned()];
    for seed in 0..SEEDS {
        let bucket = TestBucket::new(4 << 20);
        bucket.add_faults(seed);
        let history = Arc::new(Mutex::new(History { states: vec![State::new()], acknowledged: 0 }));
        let volume = attach(&bucket, 1, SMALL).await.unwrap();
        let task = tokio::spawn(Owner { grant: 1, volume, world: Arc::default(), history: history.clone(), dice: Dice::new(seed) }.work());
        for contents in [Contents::All, Contents::Paths(&only_a)].repeat(4) {
            let acknowledged = history.lock().acknowledged;
            let snapshot = Snapshot::take(&*bucket, true, contents, tempfile::tempfile().unwrap(), drop).await.unwrap();
            let is_wanted = |name: &String| matches!(contents, Contents::All) || name == "a";
            let mut found = State::new();
            for (name, file) in snapshot.walk(&snapshot.metadata("").unwrap()).into_iter().filter(|(name, _)| is_wanted(name)) {
                snapshot.read(file).read_to_end(Arc::make_mut(found.entry(name).or_default())).unwrap();
            }
            let is_found = |state: &State| state.iter().filter(|(name, _)| is_wanted(name)).eq(&found);
            assert!(history.lock().states[acknowledged..].iter().any(is_found), "seed {seed}, {contents:?}");
            sleep(Duration::from_millis(300)).await;
        }
        task.abort();
    }
}

/// The first violation.
fn run(seed: u64) -> Option<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let world = Arc::<World>::default();
    let result = runtime.block_on(simulate(seed, &world));
    world.violation.lock().take().or(result.err())
}

async fn simulate(seed: u64, world: &Arc<World>) -> Result<(), String> {
    let mut dice = Dice::new(seed);
    let bucket = TestBucket::new(4 << 20);
    bucket.add_faults(seed);
    let mut owners: Vec<(JoinHandle<()>, Arc<Mutex<History>>)> = Vec::new();
    for grant in 1..=OWNERS {
        world.attaching.store(grant, Relaxed);
        let volume = attach(&bucket, grant, SMALL).await.map_err(|loss| format!("grant {grant} cannot attach: {loss}"))?;
        world.attached.store(grant, Relaxed);
        if grant > 1 && attach(&bucket, grant - 1, SMALL).await.err() != Some(Loss::TakenOver) {
            return Err("an older grant has returned".to_owned());
        }
        let found = read_state(&volume.root()).await.map_err(|error| format!("grant {grant} cannot read: {error}"))?;
        volume.collect_garbage();
        volume.commit().await.map_err(|loss| format!("grant {grant} cannot commit: {loss}"))?;
        check_no_leak(&bucket, &volume.root())?;
        let history = Arc::new(Mutex::new(History { states: vec![found], acknowledged: 0 }));
        let owner = Owner { grant, volume, world: Arc::clone(world), history: Arc::clone(&history), dice: Dice::new(dice.below(u64::MAX)) };
        let task = tokio::spawn(owner.work());
        sleep(Duration::from_millis(dice.below(600))).await;
        if dice.below(3) == 0 {
            task.abort();
        }
        owners.push((task, history));
    }
    let mut histories = Vec::new();
    for (task, history) in owners {
        assert!(!task.await.is_err_and(|error| error.is_panic()));
        histories.push(history);
    }
    for (grant, pair) in histories.windows(2).enumerate() {
        let (earlier, later) = (pair[0].lock(), pair[1].lock());
        if !earlier.states[earlier.acknowledged..].contains(&later.states[0]) {
            return Err(format!("the successor of grant {} found no state from the last acknowledged state on", grant + 1));
        }
    }
    bucket.clear();
    match attach(&bucket, OWNERS + 1, SMALL).await.err() {
        Some(Loss::Missing) => Ok(()),
        other => Err(format!("missing data gives {other:?}")),
    }
}

impl Owner {
    async fn work(mut self) {
        for _ in 0..120 {
            match self.step().await {
                Ok(()) | Err(FileError::NotFound) => {}
                Err(FileError::Lost(Loss::TakenOver)) if self.world.attaching.load(Relaxed) > self.grant => return,
                Err(error) => return self.report(&format!("failed without a cause: {error}")),
            }
        }
    }

    async fn step(&mut self) -> Result<(), FileError> {
        let root = self.volume.root();
        let [name, other] = [(); 2].map(|()| self.dice.pick(&["a", "b", "c"]).to_owned());
        let mut state = self.history.lock().states.last().unwrap().clone();
        let open = async || root.open(&name, OpenOptions::default()).await;
        match self.dice.below(20) {
            0..=7 if !state.contains_key(&name) => {
                root.open(&name, CREATE).await?;
                state.insert(name.clone(), Arc::default());
            }
            0..=7 => {
                let (offset, data) = (self.dice.size(10) as usize, self.dice.data(3));
                let written = open().await?.write(Position::At(offset as u64), &data).await?;
                let file = Arc::make_mut(state.get_mut(&name).unwrap());
                file.resize(file.len().max(offset + written), 0);
                file[offset..offset + written].copy_from_slice(&data[..written]);
            }
            8 | 9 => {
                let size = self.dice.size(10);
                open().await?.set_size(size).await?;
                Arc::make_mut(state.get_mut(&name).unwrap()).resize(size as usize, 0);
            }
            10 => {
                root.remove_file(&name).await?;
                state.remove(&name);
            }
            11 => {
                root.rename(&name, &root, &other).await?;
                let file = state.remove(&name).unwrap();
                state.insert(other, file);
            }
            12..=14 => self.answer().await?,
            // The process is frozen, and may have been replaced when it continues.
            15 => sleep(Duration::from_millis(self.dice.pick(&[100, 1_500]))).await,
            _ if read_all(&open().await?).await? == *state[&name] => {}
            _ => self.report("has read data that it did not write"),
        }
        self.history.lock().states.push(state);
        Ok(())
    }

    async fn answer(&self) -> Result<(), Loss> {
        let is_replaced = self.world.attached.load(Relaxed) > self.grant;
        self.volume.pass(self.volume.ticket(Output::Message)?).await?;
        if is_replaced {
            self.report("has answered after its replacement");
        }
        let mut history = self.history.lock();
        history.acknowledged = history.states.len() - 1;
        Ok(())
    }

    fn report(&self, violation: &str) {
        self.world.violation.lock().get_or_insert_with(|| format!("grant {} {violation}", self.grant));
    }
}

async fn read_state(root: &Handle) -> Result<State, FileError> {
    let mut state = State::new();
    for name in names(root) {
        let data = read_all(&root.open(&name, OpenOptions::default()).await?).await?;
        state.insert(name, Arc::new(data));
    }
    Ok(state)
}

/// Every key belongs to a file, so nothing uses space forever or reappears when a file grows.
fn check_no_leak(bucket: &TestBucket, root: &Handle) -> Result<(), String> {
    let mut allowed = vec!["head".to_owned()];
    for file in names(root).iter().map(|name| root.metadata_at(name).unwrap()) {
        allowed.push(InodeId(file.inode).key());
        allowed.extend((0..blocks_of(file.size)).map(|index| InodeId(file.inode).block(index).key()));
    }
    bucket.keys().into_iter().find(|key| !allowed.contains(key)).map_or(Ok(()), |key| Err(format!("`{key}` has leaked")))
}
