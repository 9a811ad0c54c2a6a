//! Log messages for changes of users, roles and alarms.
//!
//! Each member logs a change when it applies the entry. A change is therefore logged even if its client saw a timeout.

use tribunal_history::MemberId;
use tribunal_proto::etcdserverpb::alarm_request::AlarmAction;
use tribunal_proto::etcdserverpb::{AlarmRequest, AlarmType};
use tribunal_proto::peer::Command;
use tribunal_proto::peer::auth_change::Change;
use tribunal_proto::peer::command::Request;

use crate::auth::{Auth, Caller};

/// Logs a command that has succeeded, if it changes users, roles or alarms.
pub(super) fn log_admin_command(auth: &Auth, index: u64, command: &Command) {
    let caller = Caller::from_number(command.caller);
    let by = auth.display_name(caller);
    match &command.request {
        Some(Request::Auth(request)) => {
            if let Some(change) = &request.change {
                tracing::info!(by, index, "{}", describe_auth_change(change));
            }
        }
        Some(Request::Alarm(request)) => record_alarm(request, caller, &by),
        _ => {}
    }
}

fn record_alarm(request: &AlarmRequest, caller: Caller, by: &str) {
    let member = MemberId(request.member_id);
    let name = request.alarm().as_str_name();
    if request.action() != AlarmAction::Activate {
        tracing::info!(%member, by, "alarm {name} has ended");
    } else if caller == Caller::Member && request.alarm() == AlarmType::Nospace {
        tracing::warn!(
            %member,
            "alarm NOSPACE is raised and puts are rejected; compact the history, or increase --quota-backend-bytes and \
             disarm the alarm"
        );
    } else {
        tracing::warn!(%member, by, "alarm {name} is raised by a client");
    }
}

/// Describes a change without its secrets: password hashes and the key that signs tokens.
fn describe_auth_change(change: &Change) -> String {
    match change {
        Change::Enable(_) => "enabled authentication".to_owned(),
        Change::Disable(_) => "disabled authentication".to_owned(),
        Change::UserAdd(user) => format!("added user {:?}", user.name),
        Change::UserDelete(user) => format!("deleted user {:?}", user.name),
        Change::UserChangePassword(user) => format!("changed the password of user {:?}", user.name),
        Change::UserGrantRole(grant) => format!("granted role {:?} to user {:?}", grant.role, grant.user),
        Change::UserRevokeRole(grant) => format!("revoked role {:?} from user {:?}", grant.role, grant.name),
        Change::RoleAdd(role) => format!("added role {:?}", role.name),
        Change::RoleDelete(role) => format!("deleted role {:?}", role.role),
        Change::RoleGrantPermission(grant) => {
            let permission = grant.perm.clone().unwrap_or_default();
            let kind = permission.perm_type().as_str_name();
            let keys = format_key_range(&permission.key, &permission.range_end);
            format!("granted {kind} permission on {keys} to role {:?}", grant.name)
        }
        Change::RoleRevokePermission(grant) => {
            let keys = format_key_range(&grant.key, &grant.range_end);
            format!("revoked permission on {keys} from role {:?}", grant.role)
        }
    }
}

fn format_key_range(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => format!("\"{}\"", key.escape_ascii()),
        _ => format!("[\"{}\", \"{}\")", key.escape_ascii(), range_end.escape_ascii()),
    }
}
