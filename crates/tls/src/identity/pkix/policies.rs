//! Certificate policies (RFC 5280, 6.1.3 to 6.1.5). Apache requires no policy, so policies matter only where
//! an authority requires one.
//!
//! The result then depends only on whether the RFC's `valid_policy_tree` is empty. So only the deepest level
//! of that tree is kept, as a set.

use super::{
    Defect, INHIBIT_ANY_POLICY, POLICIES, POLICY_CONSTRAINTS, POLICY_MAPPINGS, ParsedCertificate, Rejection,
};
use crate::identity::der::{Elements, tag};
use std::collections::BTreeSet;

const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

/// The policies that the next certificate of a chain may have.
type ValidPolicies<'a> = BTreeSet<&'a [u8]>;

/// Checks the policies of a chain that ends with the leaf.
pub(super) fn check(chain: &[&ParsedCertificate<'_>]) -> Result<(), Rejection> {
    let mut valid = ValidPolicies::from([ANY_POLICY]);
    // The RFC's three counters: the certificates left until a policy is required, until mappings are
    // inhibited, and until anyPolicy is inhibited.
    let mut counters = [u32::MAX; 3];
    for (index, parsed) in chain.iter().enumerate() {
        let is_leaf = index + 1 == chain.len();
        let is_counted = is_leaf || !parsed.is_self_issued();
        let [until_required, until_no_mapping, until_no_any] = counters;
        let limits = limits(parsed);
        valid = narrowed(&valid, parsed, until_no_any > 0 || !is_counted)?;
        // The leaf counts itself (6.1.5 a and b).
        let is_required = until_required == 0 || is_leaf && (until_required == 1 || limits[0] == Some(0));
        if is_required && valid.is_empty() {
            let rest = "has none of the certificatePolicies that the policyConstraints of its chain require: issue it with one";
            return Err(parsed.refusal(Defect::Other, rest));
        }
        if !is_leaf {
            valid = mapped(&valid, parsed, until_no_mapping > 0)
                .ok_or_else(|| parsed.malformed("policyMappings"))?;
        }
        for (count, limit) in counters.iter_mut().zip(limits) {
            *count = count.saturating_sub(is_counted.into()).min(limit.unwrap_or(u32::MAX));
        }
    }
    Ok(())
}

/// The elements of an extension that is a SEQUENCE; none if it is absent.
fn list<'a>(parsed: &ParsedCertificate<'a>, name: &[u8]) -> Elements<'a> {
    let list = parsed.extension(name).and_then(|mut extension| extension.value.open(tag::SEQUENCE));
    list.unwrap_or(Elements::new(&[]))
}

/// requireExplicitPolicy, inhibitPolicyMapping and inhibitAnyPolicy.
fn limits(parsed: &ParsedCertificate<'_>) -> [Option<u32>; 3] {
    let mut constraints = list(parsed, POLICY_CONSTRAINTS);
    // It must be critical; Java ignores one that is not.
    let any = parsed.extension(INHIBIT_ANY_POLICY).filter(|extension| extension.is_critical);
    let any = any.and_then(|mut extension| extension.value.number());
    [constraints.tagged_number(tag::IMPLICIT_0), constraints.tagged_number(tag::IMPLICIT_0 + 1), any]
}

/// The valid policies after this certificate's certificatePolicies (6.1.3 d).
fn narrowed<'a>(
    valid: &ValidPolicies<'a>,
    parsed: &ParsedCertificate<'a>,
    allows_any: bool,
) -> Result<ValidPolicies<'a>, Rejection> {
    let is_critical = parsed.extension(POLICIES).is_some_and(|extension| extension.is_critical);
    let (mut next, mut has_any) = (ValidPolicies::new(), false);
    for policy in list(parsed, POLICIES) {
        let mut fields = Elements::new(policy.content);
        let Some(name) = fields.content(tag::OID) else { continue };
        if name == ANY_POLICY {
            has_any = true;
        } else if is_critical && !fields.is_empty() && !valid.is_empty() {
            // Java's default: `PKIXParameters.setPolicyQualifiersRejected`.
            let rest = "has critical certificatePolicies with a qualifier, such as a CPS: issue it without `critical`";
            return Err(parsed.refusal(Defect::Other, rest));
        } else if valid.contains(name) || valid.contains(ANY_POLICY) {
            next.insert(name);
        }
    }
    if has_any && allows_any {
        next.extend(valid);
    }
    Ok(next)
}

/// The valid policies after this certificate's policyMappings (6.1.4 b); `None` if those are malformed.
fn mapped<'a>(
    valid: &ValidPolicies<'a>,
    parsed: &ParsedCertificate<'a>,
    allows_mapping: bool,
) -> Option<ValidPolicies<'a>> {
    let (mut kept, mut added) = (valid.clone(), ValidPolicies::new());
    for mapping in list(parsed, POLICY_MAPPINGS) {
        let mut pair = Elements::new(mapping.content);
        let mut policy = || pair.content(tag::OID).filter(|name| *name != ANY_POLICY);
        let (from, to) = (policy()?, policy()?);
        kept.remove(from);
        if allows_mapping && (valid.contains(from) || valid.contains(ANY_POLICY)) {
            added.insert(to);
        }
    }
    Some(&kept | &added)
}
