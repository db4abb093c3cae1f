package adminclient

import (
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	// locateLimit is how long one member may take to say where its cluster is.
	locateLimit = 3 * time.Second
	// maxFailovers bounds how many failovers one call of Locate follows.
	maxFailovers = 4
)

// located is the answer of one public port.
type located struct {
	trust   pkitypes.Trust
	address string
}

// Locate asks the cluster of an origin, or the cluster that has taken over from it, what a host
// should trust. It also returns the origin with what it has learned, even after an error.
//
// A member without a leader is never believed. A standby is believed only if it has taken over from
// the origin's cluster. Standbys are asked while the members answer too: a cluster that was cut off
// does not know of the failover. The former cluster is believed only if an admin has undone the failover.
func Locate(ctx context.Context, env authn.Env, o pkitypes.Origin) (pkitypes.Trust, pkitypes.Origin, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	standbys := askAll(ctx, env, o, o.Standbys, succeeds(o.Cluster))
	found, err := askMembers(ctx, env, o)
	current := err == nil && !found.trust.TakenOver
	other := <-standbys
	if other == nil && !current {
		other = <-askAll(ctx, env, o, o.Former, func(t *pkitypes.Trust) bool {
			return !t.TakenOver && (slices.Contains(t.Dismissed, o.Cluster) || err == nil && found.trust.Successor == t.Cluster)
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
		if found = <-askAll(ctx, env, o, o.Standbys, succeeds(o.Cluster)); found == nil {
			break
		}
	}
	return pkitypes.Trust{}, o, pkitypes.ErrTakenOver.WithHint(
		"its successor does not answer at the addresses %q; an admin there can print a new renew.yaml: holdfast ca show %s --output renew", o.Standbys, o.Authority)
}

// Learn returns an origin with what a member has said. answered, if not empty, is the address of that
// member: it stays, even if the cluster knows the member by another address.
func Learn(o pkitypes.Origin, t *pkitypes.Trust, answered string) pkitypes.Origin {
	if len(t.Roots) > 0 {
		o.Roots = t.Roots
	}
	if t.Cluster == "" { // an earlier release
		return o
	}
	var members []string
	add := func(address string) {
		if address != "" && !slices.Contains(members, address) {
			members = append(members, address)
		}
	}
	add(answered)
	for _, known := range o.Members { // in their order, so that the file does not change without a reason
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

// askMembers returns the answer of the first member that has a leader.
func askMembers(ctx context.Context, env authn.Env, o pkitypes.Origin) (*located, error) {
	r := NewRenewer(env, o)
	var failed unanswered
	for _, address := range o.Members {
		found, err := r.trustAt(ctx, address)
		if err == nil || decided(err) {
			return found, err
		}
		failed = append(failed, attempt{address, err})
	}
	return nil, r.advise(failed)
}

// succeeds returns the test for a cluster that has taken over from another, and has not handed back.
func succeeds(cluster string) func(*pkitypes.Trust) bool {
	return func(t *pkitypes.Trust) bool { return slices.Contains(t.Ancestors, cluster) && t.Successor != cluster }
}

// askAll asks several addresses at once. The channel gets the first answer that is wanted, or nil.
func askAll(ctx context.Context, env authn.Env, o pkitypes.Origin, addresses []string, wanted func(*pkitypes.Trust) bool) <-chan *located {
	answers, result := make(chan *located, len(addresses)), make(chan *located, 1)
	for _, address := range addresses {
		go func() {
			found, _ := NewRenewer(env, o).trustAt(ctx, address) // a standby normally does not answer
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
	ctx, cancel := context.WithTimeout(ctx, locateLimit)
	defer cancel()
	found := &located{address: address}
	err := r.members.try(ctx, address, publicRequest(admintypes.PathTrust+r.origin.Authority, nil, &found.trust))
	if err == nil && found.trust.Stale {
		err = errNotCurrent
	}
	if err != nil {
		return nil, err
	}
	return found, nil
}
