//! Changes the shards' leaders, members and format level.

use crate::api::{MemberRequest, MemberStep, RaiseRequest, SwitchStep, TransferRequest};
use crate::engine::input::AdminCommand;
use crate::shared::command::{Command, done};
use crate::shared::request::{ApiError, ApiResult, Json, json, parse_site_id, wait};
use crate::shared::{Operator, Site};
use axum::extract::{Extension, State};

pub(crate) async fn transfer(
    State(site): Site,
    Json(TransferRequest { shard, site: to }): Json<TransferRequest>,
) -> ApiResult {
    done(site.control.transfer(shard, to)).await
}

impl Command for MemberRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        let MemberRequest { site, member } = self;
        Ok(AdminCommand::SetMember { site: parse_site_id(site)?, member })
    }
}

pub(crate) async fn member_step(
    State(site): Site,
    Extension(operator): Operator,
    Json(MemberStep { shard, site: site_id, member }): Json<MemberStep>,
) -> ApiResult {
    let step = site.control.step_membership(operator, shard, site_id, member);
    Ok(json(&wait(step).await?))
}

pub(crate) async fn switch_step(
    State(site): Site,
    Extension(operator): Operator,
    Json(SwitchStep { shard, voters, single_voter }): Json<SwitchStep>,
) -> ApiResult {
    let mut wanted = 0_u64;
    for voter in voters {
        let known = 1_u64.checked_shl(voter.into()).filter(|_| voter > 0);
        wanted |= known.ok_or_else(|| ApiError::bad_request("voters: expected site IDs"))?;
    }
    if wanted.count_ones() == 1 && !single_voter {
        return Err(ApiError::bad_request("one voter commits alone: confirm with single_voter"));
    }
    Ok(json(&wait(site.control.step_voters(operator, shard, wanted)).await?))
}

pub(crate) async fn raise_level(
    State(site): Site,
    Extension(operator): Operator,
    Json(RaiseRequest {}): Json<RaiseRequest>,
) -> ApiResult {
    done(site.control.raise_level(operator)).await
}
