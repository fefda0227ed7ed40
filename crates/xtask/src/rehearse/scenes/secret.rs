//! Rotates the API key while clients use it: add the next key, move the clients, retire the old one.

use anyhow::{Result, ensure};

use crate::rehearse::{
    request::{Failure, Request},
    stage::Stage,
    wait::{self, PATIENCE},
};

const NEXT_KEY: &str = "second-key";

pub fn rotate(stage: &mut Stage) -> Result<()> {
    let old_key = stage.traffic.key();
    // Each command names one value; the other one must stay.
    stage.laptop.pipe(NEXT_KEY, "secret set shop next-key")?;
    wait::until(PATIENCE, || stage.ask_all_gateways(&Request::login(NEXT_KEY)))?;
    stage.ask_all_gateways(&Request::login(&old_key))?;
    stage.traffic.use_key(NEXT_KEY);

    // Orders with the old key that are under way end before it does.
    let placed = stage.traffic.acknowledged().len();
    wait::until(PATIENCE, || {
        ensure!(stage.traffic.acknowledged().len() > placed + 10, "orders with the new key are not accepted");
        Ok(())
    })?;
    stage.laptop.pipe(NEXT_KEY, "secret set shop key")?;
    wait::until(PATIENCE, || {
        for server in &stage.servers {
            let answer = Request::login(&old_key).send(&server.gateway());
            ensure!(matches!(answer, Err(Failure::Status(401, _))), "{} does not refuse the old key", server.name);
        }
        Ok(())
    })
}
