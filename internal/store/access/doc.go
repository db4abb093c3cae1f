// Package access stores the permissions that are not etcd's users and roles: subjects, and Consul's
// ACL tokens, policies, roles, auth methods and binding rules.
//
// A [View] is an immutable copy of all objects. [View.Apply] evaluates a [Change] and returns the
// next View together with the rows to store. A View implements policy.Grants, so policy.Decide
// makes all decisions. Parsing ACL rules, validating logins and generating IDs belong to the API
// packages. docs/formats/access.md specifies the encoding.
//
// # Invariants
//
//   - The same changes in the same order produce the same rows on every member. The time is that of
//     the log entry, and nothing is random.
//   - A change is atomic. It advances the revision by one, unless it changes nothing or only records
//     that tokens were used. This revision is independent of the revision of etcd's users.
//   - Links are stored by ID. A link to a deleted policy or role grants nothing.
//   - The built-in policies and the anonymous token always exist.
//   - No error contains a token's secret.
package access
