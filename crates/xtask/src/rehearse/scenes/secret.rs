//! Rotates the API key while clients use it: add the next key, move the clients, retire the old one.

use anyhow::{Result, ensure};

use crate::rehearse::{
    request::{Failure, Request},
    stage::Stage,
    wait::{self, PATIENCE},
};

pub fn rotate(stage: &Stage) -> Result<()> {
    let old_key = stage.traffic.key();
    let next_key = &stage.unique("key");
    // Each command names one value; the other one must stay.
    stage.laptop.pipe(next_key, "secret set shop next-key")?;
    wait::until(PATIENCE, || stage.ask_all_gateways(&Request::login(next_key)))?;
    stage.ask_all_gateways(&Request::login(&old_key))?;
    stage.traffic.use_key(next_key);

    // Orders with the old key that are under way end before it does.
    let placed = stage.traffic.acknowledged().len();
    wait::until(PATIENCE, || {
        ensure!(stage.traffic.acknowledged().len() > placed + 10, "orders with the new key are not accepted");
        Ok(())
    })?;
    stage.laptop.pipe(next_key, "secret set shop key")?;
    wait::until(PATIENCE, || {
        stage.at_every_gateway(|server| {
            let answer = Request::login(&old_key).send(&server.gateway());
            ensure!(matches!(answer, Err(Failure::Status(401, _))), "{} does not refuse the old key", server.name);
            Ok(())
        })
    })
}
