//! Three regions with one machine each, on networks of their own. The laptop routes between them through a TUN device, whose
//! packets this process delays or drops: not every kernel has `netem`. The laptop itself is near all of them.

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::fd::AsRawFd,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result};

use super::{
    machine::Machine,
    network::{self, Network},
};
use crate::process;

/// Each is named after its region. The second byte of the address is the number of that.
const MACHINES: [(&str, &str); 3] = [("eu", "10.1.0.1"), ("us", "10.2.0.1"), ("ap", "10.3.0.1")];

/// Pairs of regions, and the round trip between them.
const DISTANCES: [([u8; 2], Duration); 3] =
    [([1, 2], SHORTEST_ROUND_TRIP), ([2, 3], Duration::from_millis(120)), ([1, 3], Duration::from_millis(160))];

pub const SHORTEST_ROUND_TRIP: Duration = Duration::from_millis(80);

const DEVICE: &str = "wan";

/// Where an IPv4 header has the second bytes of its two addresses.
const REGION_OFFSETS: [usize; 2] = [13, 17];

pub struct Regions {
    pub machines: [Machine; 3],
    /// The number of the region that is cut off, or 0.
    cut_off: Arc<AtomicU8>,
}

impl Regions {
    pub fn new(network: &Network, directory: &Path, program: &Path) -> Result<Self> {
        let (device, cut_off) = (open_device().context("making a TUN device")?, Arc::<AtomicU8>::default());
        for (setting, value) in [("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/wan/rp_filter", "0")] {
            fs::write(format!("/proc/sys/net/ipv4/{setting}"), value).with_context(|| format!("setting {setting} on the laptop"))?;
        }
        let ip = |line: &str| process::output(&mut network::command(&format!("ip {line}")));
        for line in ["link set wan up txqueuelen 9000", "route add default dev wan table 9", "rule add iif switch lookup 9"] {
            ip(line)?;
        }
        let [eu, us, ap] = MACHINES.map(|(name, address)| {
            let (machine, router) = (Machine::new(network, (name, address), directory, program)?, format!("{address}00"));
            ip(&format!("address add {router}/24 dev switch"))?;
            machine.link.set_router(&router).map(|()| machine)
        });
        let shared = Arc::clone(&cut_off);
        std::thread::spawn(move || carry_packets(&Arc::new(device), &shared));
        Ok(Self { machines: [eu?, us?, ap?], cut_off })
    }

    /// Runs `action` while no packet enters or leaves the region of the machine at `position`.
    pub fn while_cut_off<T>(&self, position: usize, action: impl FnOnce() -> T) -> T {
        self.cut_off.store(position as u8 + 1, Ordering::Relaxed);
        let result = action();
        self.cut_off.store(0, Ordering::Relaxed);
        result
    }
}

fn open_device() -> Result<File> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    // An `ifreq`: the name, and then the flags.
    let mut request = [0_u8; size_of::<libc::ifreq>()];
    request[..DEVICE.len()].copy_from_slice(DEVICE.as_bytes());
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&((libc::IFF_TUN | libc::IFF_NO_PI) as u16).to_ne_bytes());
    // SAFETY: TUNSETIFF reads and writes one `ifreq`, which `request` has the size of.
    network::succeeded(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) })?;
    Ok(device)
}

/// Runs until the process ends.
fn carry_packets(device: &Arc<File>, cut_off: &AtomicU8) {
    let lines = DISTANCES.map(|(regions, round_trip)| {
        let (device, (line, packets)) = (Arc::clone(device), mpsc::channel::<(Instant, Vec<u8>)>());
        std::thread::spawn(move || {
            for (sent, packet) in packets {
                std::thread::sleep((round_trip / 2).saturating_sub(sent.elapsed()));
                // A packet that the kernel refuses is lost, as on any network.
                let _ = (&*device).write(&packet);
            }
        });
        (regions, line)
    });
    let mut buffer = vec![0; usize::from(u16::MAX)];
    while let Ok(length) = (&**device).read(&mut buffer) {
        let mut between = REGION_OFFSETS.map(|offset| buffer[offset]);
        between.sort_unstable();
        let passes = buffer[0] >> 4 == 4 && !between.contains(&cut_off.load(Ordering::Relaxed));
        if let Some((_, line)) = lines.iter().find(|(regions, _)| passes && *regions == between) {
            let _ = line.send((Instant::now(), buffer[..length].to_vec()));
        }
    }
}
