package datadir

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/keyprovider"
)

// The periodic search for a provider's data takes at most one part in searchShare of the time.
const searchShare = 100

var errCircular = fault.New(fault.Unsupported, "the key provider depends on this cluster")

// refuseCircular returns an error if a provider with the given dependencies needs this cluster.
func (k *Keys) refuseCircular(ctx context.Context, needs keyprovider.Dependencies) (err error) {
	k.hostMu.Lock()
	defer k.hostMu.Unlock()
	var member struct {
		Cluster uint64 `json:",string"`
	}
	if _, err := k.d.LoadJSON(layout.Member, &member); err != nil {
		return err
	}
	var why string
	if slices.Contains(needs.Clusters, member.Cluster) {
		why = "its key is stored in this cluster"
	} else if k.host.Serves != nil {
		why, err = k.host.Serves(ctx, needs)
	}
	if why != "" {
		return errCircular.WithHint("%s, so no member could start after all members have stopped. Choose another provider with `holdfast rotate kek --to LOCATION`", why)
	}
	return err
}

// checkProviders returns an error unless the providers that the source uses are known to be
// independent of this cluster. It asks the providers again only after the source has changed. Unless
// it is urgent, it repeats a slow search of the cluster's data only rarely.
func (k *Keys) checkProviders(ctx context.Context, t sourceTest, urgent bool) error {
	var providers []keyprovider.Provider
	var ids string
	for _, kek := range t.keks() {
		if p, ok := kek.(keyprovider.Provider); ok {
			providers, ids = append(providers, p), ids+p.ID()+" "
		}
	}
	k.mu.Lock()
	needs, known := k.needs, k.needsOf == ids || t.failure() != nil && ids == ""
	circular := k.circular
	k.mu.Unlock()
	if known && !urgent && time.Now().Before(k.nextSearch) {
		return circular
	}
	if !known {
		needs = nil
		for _, p := range providers {
			n, err := p.Dependencies(ctx)
			if err != nil {
				return err
			}
			needs = append(needs, n)
		}
	}
	var err error
	began := time.Now()
	for _, n := range needs {
		err = cmp.Or(err, k.refuseCircular(ctx, n))
	}
	if took := time.Since(began); took > testEvery/searchShare {
		k.nextSearch = began.Add(took * searchShare)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if !known {
		k.needs, k.needsOf = needs, ids
	}
	if err == nil || errors.Is(err, errCircular) {
		k.circular = err
	}
	return err
}

// RefuseProvidersOf returns an error if a configured provider depends on a cluster. Call it before
// the directory's member joins or follows that cluster. The function id is called only if a provider
// depends on any cluster.
func (k *Keys) RefuseProvidersOf(ctx context.Context, id func() (uint64, error)) error {
	keks, _ := k.latestTest().source.keks()
	for _, kek := range keks {
		p, ok := kek.(keyprovider.Provider)
		if !ok {
			continue
		}
		needs, err := p.Dependencies(ctx)
		if err != nil {
			return err
		}
		if len(needs.Clusters) == 0 {
			continue
		}
		cluster, err := id()
		if err != nil {
			return err
		}
		if slices.Contains(needs.Clusters, cluster) {
			return errCircular.WithHint("the key of %s is stored in cluster %016x, so this host could not start while that cluster is down. Empty %s and choose another --seal-kek", p.ID(), cluster, k.d.dir)
		}
	}
	return nil
}
