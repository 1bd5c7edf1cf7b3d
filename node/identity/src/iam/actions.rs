//! The table of actions. A row has the access that the action needs, its name, and its handler with any arguments.

use trellis_env::Boxed;
use trellis_s3api::access::identity::AdminAccess;

use super::call::Edit::{Add, Remove};
use super::call::{Call, Principal, Reply};
use super::tags::Tagged;
use super::{access_keys, attached_policies, groups, inline_policies, policies, providers, roles, tags, users};

pub(crate) struct Action {
    pub(crate) name: &'static str,
    pub(super) access: AdminAccess,
    pub(super) handler: for<'a> fn(Call<'a>) -> Boxed<'a, Reply>,
}

/// The action with this name, if it is supported.
pub(crate) fn find(name: &str) -> Option<&'static Action> {
    ACTIONS.iter().find(|action| action.name == name)
}

macro_rules! actions {
    ($($access:ident $name:ident => $module:ident::$handler:ident($($argument:expr),*);)*) => {
        pub(crate) const ACTIONS: &[Action] = &[$(Action {
            name: stringify!($name),
            access: AdminAccess::$access,
            handler: |call| Box::pin($module::$handler(call $(, $argument)*)),
        }),*];
    };
}

actions! {
    Change CreateUser => users::create();
    Read GetUser => users::get();
    Read ListUsers => users::list();
    Change DeleteUser => users::delete();

    Change CreateAccessKey => access_keys::create();
    Read ListAccessKeys => access_keys::list();
    Change UpdateAccessKey => access_keys::update();
    Change DeleteAccessKey => access_keys::delete();

    // Users have no other credentials, but OpenTofu and Ansible look for them in order to delete a user.
    Read ListMFADevices => users::list_nothing("MFADevices");
    Read ListServiceSpecificCredentials => users::list_nothing("ServiceSpecificCredentials");
    Read ListSigningCertificates => users::list_nothing("Certificates");
    Read ListSSHPublicKeys => users::list_nothing("SSHPublicKeys");
    Read ListVirtualMFADevices => users::list_nothing("VirtualMFADevices");
    Change DeleteLoginProfile => users::delete_login_profile();

    Change CreateGroup => groups::create();
    Read GetGroup => groups::get();
    Read ListGroups => groups::list();
    Change DeleteGroup => groups::delete();
    Change AddUserToGroup => groups::edit_members(Add);
    Change RemoveUserFromGroup => groups::edit_members(Remove);
    Read ListGroupsForUser => groups::list_for_user();

    Change CreateRole => roles::create();
    Read GetRole => roles::get();
    Read ListRoles => roles::list();
    Change UpdateRole => roles::update();
    Change UpdateRoleDescription => roles::update();
    Change UpdateAssumeRolePolicy => roles::update_trust_policy();
    Change DeleteRole => roles::delete();
    Read ListInstanceProfilesForRole => roles::list_instance_profiles();

    Change CreatePolicy => policies::create();
    Read GetPolicy => policies::get();
    Read ListPolicies => policies::list();
    Change DeletePolicy => policies::delete();
    Change CreatePolicyVersion => policies::create_version();
    Read GetPolicyVersion => policies::get_version();
    Read ListPolicyVersions => policies::list_versions();

    Change AttachUserPolicy => attached_policies::edit(Principal::User, Add);
    Change DetachUserPolicy => attached_policies::edit(Principal::User, Remove);
    Read ListAttachedUserPolicies => attached_policies::list(Principal::User);
    Change AttachRolePolicy => attached_policies::edit(Principal::Role, Add);
    Change DetachRolePolicy => attached_policies::edit(Principal::Role, Remove);
    Read ListAttachedRolePolicies => attached_policies::list(Principal::Role);
    Change AttachGroupPolicy => attached_policies::edit_group(Add);
    Change DetachGroupPolicy => attached_policies::edit_group(Remove);
    Read ListAttachedGroupPolicies => attached_policies::list_of_group();
    Read ListEntitiesForPolicy => attached_policies::list_entities();

    Change PutUserPolicy => inline_policies::put(Principal::User);
    Read GetUserPolicy => inline_policies::get(Principal::User);
    Read ListUserPolicies => inline_policies::list(Principal::User);
    Change DeleteUserPolicy => inline_policies::delete(Principal::User);
    Change PutRolePolicy => inline_policies::put(Principal::Role);
    Read GetRolePolicy => inline_policies::get(Principal::Role);
    Read ListRolePolicies => inline_policies::list(Principal::Role);
    Change DeleteRolePolicy => inline_policies::delete(Principal::Role);

    Change CreateOpenIDConnectProvider => providers::create();
    Read GetOpenIDConnectProvider => providers::get();
    Read ListOpenIDConnectProviders => providers::list();
    Change AddClientIDToOpenIDConnectProvider => providers::edit_audiences(Add);
    Change RemoveClientIDFromOpenIDConnectProvider => providers::edit_audiences(Remove);
    Change UpdateOpenIDConnectProviderThumbprint => providers::update_thumbprint();
    Change DeleteOpenIDConnectProvider => providers::delete();

    Change TagUser => tags::add(Tagged::User);
    Change UntagUser => tags::remove(Tagged::User);
    Read ListUserTags => tags::list(Tagged::User);
    Change TagRole => tags::add(Tagged::Role);
    Change UntagRole => tags::remove(Tagged::Role);
    Read ListRoleTags => tags::list(Tagged::Role);
    Change TagPolicy => tags::add(Tagged::Policy);
    Change UntagPolicy => tags::remove(Tagged::Policy);
    Read ListPolicyTags => tags::list(Tagged::Policy);
    Change TagOpenIDConnectProvider => tags::add(Tagged::Provider);
    Change UntagOpenIDConnectProvider => tags::remove(Tagged::Provider);
    Read ListOpenIDConnectProviderTags => tags::list(Tagged::Provider);
}
