//! Arguments that may be larger than the host copies for one call. wasmtime traps then, before the host function runs,
//! while the key-value interfaces report failures as errors.

use storage::StoreError;
use wasmtime::component::{
    // What `derive(Lift)` uses; the version of wasmtime is pinned.
    __internal::{CanonicalAbiInfo, InstanceType, InterfaceType, LiftContext},
    ComponentNamedList,
    ComponentType,
    Lift,
};

use crate::{host_limit::is_call_too_large, limits::HOST_CALL_WITH_BUCKETS_BYTES_MAX};

/// `T`, or the error for the guest. `T` must own no resource, which would be lost.
pub(super) struct Limited<T>(pub(super) Result<T, StoreError>);

impl<T> Limited<T> {
    fn of(lifted: wasmtime::Result<T>) -> wasmtime::Result<Self> {
        match lifted {
            Err(error) if is_call_too_large(&error) => {
                let message = format!("the keys and values of one call can have at most {HOST_CALL_WITH_BUCKETS_BYTES_MAX} bytes");
                Ok(Self(Err(StoreError::TooLarge(message))))
            }
            other => other.map(|value| Self(Ok(value))),
        }
    }
}

// SAFETY: the layout and the type check are those of `T`.
unsafe impl<T: ComponentType> ComponentType for Limited<T> {
    type Lower = T::Lower;

    const ABI: CanonicalAbiInfo = T::ABI;

    fn typecheck(ty: &InterfaceType, types: &InstanceType<'_>) -> wasmtime::Result<()> {
        T::typecheck(ty, types)
    }
}

// SAFETY: as above.
unsafe impl<T: ComponentNamedList> ComponentNamedList for Limited<T> {}

// SAFETY: only `T` reads the memory of the guest.
unsafe impl<T: Lift> Lift for Limited<T> {
    fn linear_lift_from_flat(cx: &mut LiftContext<'_>, ty: InterfaceType, source: &Self::Lower) -> wasmtime::Result<Self> {
        Self::of(T::linear_lift_from_flat(cx, ty, source))
    }

    fn linear_lift_from_memory(cx: &mut LiftContext<'_>, ty: InterfaceType, bytes: &[u8]) -> wasmtime::Result<Self> {
        Self::of(T::linear_lift_from_memory(cx, ty, bytes))
    }
}
