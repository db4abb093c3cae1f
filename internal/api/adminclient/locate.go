package adminclient

import (
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	// locateTimeout is the per-member timeout for Locate.
	locateTimeout = 3 * time.Second
	// maxFailovers bounds how many failovers one call of Locate follows.
	maxFailovers = 4
)

// located is the response from one public port.
type located struct {
	trust   pkitypes.Trust
	address string
}

// Locate fetches the trust bundle for a host from the origin's cluster, or from its successor after
// a failover. Locate also returns the updated origin, even on error.
//
// A response from a member without a leader is never accepted. A standby's response is accepted
// only if the origin's cluster has failed over to it. Standbys are queried even while the members
// respond, because a partitioned cluster is not notified of the failover. The previous cluster's
// response is accepted only if an admin has undone the failover.
func Locate(ctx context.Context, env authn.Env, o pkitypes.Origin) (pkitypes.Trust, pkitypes.Origin, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	standbys := askAll(ctx, env, o, o.Standbys, isSuccessorOf(o.Cluster))
	found, err := askMembers(ctx, env, o)
	current := err == nil && !found.trust.TakenOver
	other := <-standbys
	if other == nil && !current {
		other = <-askAll(ctx, env, o, o.Former, func(t *pkitypes.Trust) bool {
			return !t.Stale && !t.TakenOver && (slices.Contains(t.Dismissed, o.Cluster) || err == nil && found.trust.Successor == t.Cluster)
		})
	}
	if other != nil && !(current && slices.Contains(found.trust.Dismissed, other.trust.Cluster)) {
		found, err = other, nil
	}
	for range maxFailovers {
		if err != nil {
			return pkitypes.Trust{}, o, err
		}
		if o = Learn(o, &found.trust, found.address); !found.trust.TakenOver {
			return found.trust, o, nil
		}
		if found = <-askAll(ctx, env, o, o.Standbys, isSuccessorOf(o.Cluster)); found == nil {
			break
		}
	}
	return pkitypes.Trust{}, o, pkitypes.ErrTakenOver.WithHint(
		"the successor cluster is not responding at %q; ask an admin of that cluster to generate a new renew.yaml: holdfast ca show %s --output renew", o.Standbys, o.Authority)
}

// Learn returns o updated with a member's response. If answered is not empty, answered is the
// address of the responding member. This address is retained even if the member advertises a
// different address.
func Learn(o pkitypes.Origin, t *pkitypes.Trust, answered string) pkitypes.Origin {
	if len(t.Roots) > 0 {
		o.Roots = t.Roots
	}
	if t.Cluster == "" { // the member runs an earlier release
		return o
	}
	var members []string
	add := func(address string) {
		if address != "" && !slices.Contains(members, address) {
			members = append(members, address)
		}
	}
	add(answered)
	for _, known := range o.Members { // preserve the order to avoid needless changes to the file
		if slices.Contains(t.Members, known) || t.Partial && (o.Cluster == "" || o.Cluster == t.Cluster) {
			add(known)
		}
	}
	for _, address := range t.Members {
		add(address)
	}
	if o.Cluster != "" && o.Cluster != t.Cluster {
		o.Former = o.Members
	}
	o.Cluster, o.Members = t.Cluster, members
	o.Standbys = slices.DeleteFunc(slices.Clone(t.Standbys), func(address string) bool { return slices.Contains(members, address) && !t.TakenOver })
	return o
}

// AnyTrust returns the first response of a member of the cluster in o, or nil. Unlike Locate, it
// accepts a member without a leader, whose response may be outdated.
func AnyTrust(ctx context.Context, env authn.Env, o pkitypes.Origin) *pkitypes.Trust {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if found := <-askAll(ctx, env, o, o.Members, func(t *pkitypes.Trust) bool { return t.Cluster == o.Cluster && !t.TakenOver }); found != nil {
		return &found.trust
	}
	return nil
}

// askMembers returns the response of the first member that has a leader.
func askMembers(ctx context.Context, env authn.Env, o pkitypes.Origin) (*located, error) {
	r := NewRenewer(env, o)
	var failed endpointErrors
	for _, address := range o.Members {
		found, err := r.trustAt(ctx, address)
		if err == nil && found.trust.Stale {
			found, err = nil, errNotCurrent
		}
		if err == nil || isFinal(err) {
			return found, err
		}
		failed = append(failed, attempt{address, err})
	}
	return nil, r.advise(failed)
}

// isSuccessorOf returns a predicate that matches a cluster that replaced the given cluster in a
// failover and has not failed back.
func isSuccessorOf(cluster string) func(*pkitypes.Trust) bool {
	return func(t *pkitypes.Trust) bool {
		return !t.Stale && slices.Contains(t.Ancestors, cluster) && t.Successor != cluster
	}
}

// askAll queries several addresses concurrently. The channel receives the first response that
// satisfies wanted, or nil if there is none.
func askAll(ctx context.Context, env authn.Env, o pkitypes.Origin, addresses []string, wanted func(*pkitypes.Trust) bool) <-chan *located {
	answers, result := make(chan *located, len(addresses)), make(chan *located, 1)
	for _, address := range addresses {
		go func() {
			found, _ := NewRenewer(env, o).trustAt(ctx, address) // a standby normally does not respond
			answers <- found
		}()
	}
	go func() {
		defer close(result)
		for range addresses {
			if found := <-answers; found != nil && wanted(&found.trust) {
				result <- found
				return
			}
		}
	}()
	return result
}

func (r *Renewer) trustAt(ctx context.Context, address string) (*located, error) {
	ctx, cancel := wait.WithTimeout(ctx, locateTimeout, address)
	defer cancel()
	trust, err := api.Trust.At(r.origin.Authority).Call(ctx, r.members.only(address), api.None{})
	if err != nil {
		return nil, err
	}
	return &located{trust, address}, nil
}
