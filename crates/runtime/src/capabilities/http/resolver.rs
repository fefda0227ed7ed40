//! The resolver of the system. Calls `getaddrinfo` itself, because the standard library drops the code that tells a DNS
//! outage from a missing name.

use std::{
    ffi::CString,
    io,
    net::{IpAddr, Ipv4Addr},
    ptr,
};

use crate::limits;

/// Why a name has no addresses. The inner error of an [`io::Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ResolverFailure {
    #[error("the name is not known")]
    UnknownName,
    #[error("the resolver failed temporarily")]
    Temporary,
    #[error("the resolver failed")]
    Permanent,
}

impl ResolverFailure {
    /// For an error code of `getaddrinfo`.
    pub(crate) fn of_code(code: libc::c_int) -> Self {
        match code {
            libc::EAI_AGAIN | libc::EAI_MEMORY | libc::EAI_SYSTEM => Self::Temporary,
            libc::EAI_FAIL => Self::Permanent,
            _ => Self::UnknownName,
        }
    }
}

/// Blocks. Resolves names below `localhost` to loopback addresses (RFC 6761, section 6.3); many system resolvers do not.
pub(super) fn resolve_with_system(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    let is_local = host.strip_suffix('.').unwrap_or(host).ends_with(".localhost");
    let name = CString::new(if is_local { "localhost" } else { host })?;
    // SAFETY: `addrinfo` consists of numbers and pointers, for which zero is valid.
    let hints = libc::addrinfo { ai_socktype: libc::SOCK_STREAM, ..unsafe { std::mem::zeroed() } };
    let mut list = ptr::null_mut();
    // SAFETY: all pointers are valid for the call.
    let code = unsafe { libc::getaddrinfo(name.as_ptr(), ptr::null(), &raw const hints, &raw mut list) };
    if code != 0 {
        return Err(io::Error::other(ResolverFailure::of_code(code)));
    }
    let mut addresses = Vec::new();
    // SAFETY: the list is valid until it is freed, and `ai_addr` points to the type that `ai_family` names.
    unsafe {
        let mut next = list;
        while let Some(entry) = next.as_ref() {
            addresses.extend(match entry.ai_family {
                libc::AF_INET => {
                    let address = entry.ai_addr.cast::<libc::sockaddr_in>().read_unaligned().sin_addr.s_addr;
                    Some(IpAddr::from(Ipv4Addr::from(u32::from_be(address))))
                }
                libc::AF_INET6 => Some(IpAddr::from(entry.ai_addr.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr)),
                _ => None,
            });
            next = entry.ai_next;
        }
        libc::freeaddrinfo(list);
    }
    addresses.truncate(limits::EGRESS_ADDRESSES_MAX);
    Ok(addresses)
}
