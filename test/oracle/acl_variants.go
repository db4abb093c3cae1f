package main

import "fmt"

// A variant is a deviation from the model of Consul's ACLs. It is either a known difference of one
// of the programs, or a planted weakness. Its value is the description in the oracle's output.
type variant string

// Holdfast deliberately differs from the model in these classes of cases.
const (
	txnGetRefused    variant = "a transaction that gets an unreadable object is refused, because omitting the result would reveal whether the object exists"
	replacedCheck    variant = "replacing a check in the catalog requires write permission on the previous check, because replacing it removes it"
	unchangedNode    variant = "registering only a node requires node:write even if the node is unchanged, so that a caller cannot guess its fields"
	registeredSpells variant = "a node's name requires permission as given and as registered, because rules are case-sensitive and the catalog is not"
	emptyRoot        variant = "an empty list of all keys is 404 unless the caller may read every key, because a list with a prefix is 404 too"
	nodeChecksHidden variant = "agent/health/service lists the node's checks only with node:read, as agent/checks does"
	cachedForASecond variant = "a client agent decides about its own endpoints with permissions that are less than a second old"
)

// Consul 1.7.3 differs from the model in these classes of cases.
const (
	noFilterHeader    variant = "X-Consul-Results-Filtered-By-ACLs was added in a later version"
	noNewIdentities   variant = "node identities, templated policies and the dns token were added in later versions, so the oracle omits them"
	txnTrustsNames    variant = "a transaction authorizes services and checks by the names in the request, not by the stored objects"
	absenceNeedsMore  variant = "check-not-exists requires key:write, although it only reads"
	judgedOnce        variant = "a blocking query keeps the permissions that it started with"
	mergeCorrupts     variant = "merging two rules for one service overwrites the cached policy of other tokens, so the oracle makes such rules agree"
	foreignRolePolicy variant = "a client agent may refuse a token that has a policy of another datacenter through a role"
	foreignForever    variant = "a client agent keeps ignoring a policy that once belonged to another datacenter, so the oracle does not move such a policy back"
	onlyOnServers     variant = "a client agent rejects keyring requests, and loses the refusal of a snapshot restore, so the oracle sends both to the server"
	refusesWith500    variant = "refusals of keyring requests, and of events with an unknown token, have status 500"
	filtersByID       variant = "catalog/node filters services by their IDs instead of their names"
)

// Planted weaknesses. The oracle has found a weakness once a response contradicts the model with
// that weakness, because it would then report a server that has the weakness.
const (
	prefixBeatsExact      variant = "a prefix rule overrides an exact rule"
	shortestPrefixWins    variant = "the shortest prefix decides"
	writeBeatsDeny        variant = "another policy overrides deny"
	readGrantsList        variant = "read includes list"
	allowGrantsACL        variant = "the default policy allow grants acl"
	ignoreDatacenters     variant = "policies and identities of other datacenters apply"
	ignoreRoles           variant = "the rules of roles are lost"
	identityIsPrefix      variant = "a service identity covers longer names"
	stalePolicy           variant = "an updated policy keeps its previous rules"
	deletedTokenWorks     variant = "a deleted token still works"
	unknownIsAnonymous    variant = "an unknown token counts as the anonymous token"
	ignoreDefaultToken    variant = "the agent's default token is ignored"
	treeIgnoresRulesBelow variant = "a recursive delete ignores rules below its prefix"
	collapseFirst         variant = "keys are filtered after the separator was applied"
	txnChecksFirstOnly    variant = "only the first operation of a transaction is authorized"
	txnTreeUnfiltered     variant = "get-tree is not filtered"
	lockNeedsRead         variant = "read permission is enough to acquire or release a lock"
	sessionUsesNodeRules  variant = "sessions follow node rules"
	anySessionEnds        variant = "any caller can destroy or renew a session"
	takeOverService       variant = "replacing a service requires no permission on its previous name"
	serviceChangesNode    variant = "registering a service can change its node"
	instancesIgnoreNodes  variant = "instances are not filtered by node"
	checksIgnoreServices  variant = "checks are not filtered by service"
	headerForAnonymous    variant = "anonymous callers learn that results were filtered"
	filterBeforeRules     variant = "?filter is applied before the rules"
	dnsUnfiltered         variant = "DNS ignores the rules"
	eventsUnfiltered      variant = "events are not filtered"
	agentReadWrites       variant = "agent:read is enough to change an agent"
	anyCheckUpdates       variant = "any caller can update an agent's check"
	keyringIsOperator     variant = "the keyring follows the operator rule"
	snapshotNeedsRead     variant = "acl:read is enough for a snapshot"
	secretsShown          variant = "acl:read shows secrets"
)

func knownDifferences(consul bool) []variant {
	if consul {
		return []variant{
			noFilterHeader, noNewIdentities, txnTrustsNames, absenceNeedsMore, judgedOnce, mergeCorrupts, foreignRolePolicy, onlyOnServers,
			foreignForever, refusesWith500, filtersByID,
		}
	}
	return []variant{txnGetRefused, replacedCheck, unchangedNode, registeredSpells, emptyRoot, nodeChecksHidden, cachedForASecond}
}

// plantedWeaknesses returns the weaknesses that a run must find.
func plantedWeaknesses(consul bool) []variant {
	all := []variant{
		prefixBeatsExact, shortestPrefixWins, writeBeatsDeny, readGrantsList, allowGrantsACL, ignoreDatacenters, ignoreRoles,
		identityIsPrefix, stalePolicy, deletedTokenWorks, unknownIsAnonymous, ignoreDefaultToken, treeIgnoresRulesBelow,
		collapseFirst, txnChecksFirstOnly, txnTreeUnfiltered, lockNeedsRead, sessionUsesNodeRules, anySessionEnds,
		takeOverService, serviceChangesNode, instancesIgnoreNodes, checksIgnoreServices, dnsUnfiltered, eventsUnfiltered,
		agentReadWrites, anyCheckUpdates, keyringIsOperator, snapshotNeedsRead, secretsShown,
	}
	if consul {
		return all
	}
	return append(all, headerForAnonymous, filterBeforeRules, judgedOnce)
}

// enoughCases is the number of cases in worlds with ACLs from which on a run must find every planted
// weakness.
const enoughCases = 20_000

// reportVariants prints the known differences and the planted weaknesses of a run. It returns an
// error if the run was long enough to find every weakness, but has missed one.
func reportVariants(runners []*aclRunner) error {
	if len(runners) == 0 {
		return nil
	}
	counts, cases, settings := map[variant]int{}, 0, 0
	for _, r := range runners {
		if !r.world.withSubjects {
			cases, settings = cases+r.played, settings+1
		}
		for v, n := range r.variants {
			counts[v] += n
		}
	}
	for _, v := range runners[0].known {
		fmt.Printf("known difference, %d cases: %s\n", counts[v], v)
	}
	planted, missed := plantedWeaknesses(runners[0].consul), 0
	for _, v := range planted {
		if counts[v] == 0 {
			missed++
			fmt.Printf("planted weakness not found: %s\n", v)
		}
	}
	fmt.Printf("%d of %d planted weaknesses found\n", len(planted)-missed, len(planted))
	if missed > 0 && cases >= enoughCases && settings >= len(aclSettings) {
		return fmt.Errorf("%d planted weaknesses were not found", missed)
	}
	return nil
}
