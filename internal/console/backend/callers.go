package backend

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

const (
	// descriptionAge is how long the descriptions of tokens are reused.
	descriptionAge = time.Minute
	// denialPause keeps a page that refreshes from filling the audit log with denials.
	denialPause = 10 * time.Minute
)

// Caller identifies a client of the cluster, as `holdfast top` does.
type Caller struct {
	Kind, Name  string
	Description string // of a Consul token, if the user may read it
}

// Title returns the description of a token, or else the caller's name.
func (c Caller) Title() string { return cmp.Or(c.Description, c.Name) }

// Callers names the clients of a cluster. The names only add to a page, so its methods report no
// errors. It remembers what one user may see, so it must not be used in the console of a Consul
// agent. The zero value is ready for concurrent use.
type Callers struct {
	mu           sync.Mutex
	descriptions map[string]string // by accessor ID
	readAt       time.Time
	// The last denials.
	tokensDenied, holdersDenied time.Time
}

// Holders returns the holders of leases and sessions, by ID. It omits unknown holders, and returns nil
// if the user may not see callers or the server cannot name them.
func (n *Callers) Holders(ctx context.Context, c *Cluster, ids []string) map[string]*Caller {
	if c == nil || len(ids) == 0 || !n.maySeeHolders(ctx, c) {
		return nil
	}
	usage, err := api.ShowUsage.Call(ctx, c, admintypes.UsageQuery{Holders: strings.Join(ids, ",")})
	if err != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		noteDenial(&n.holdersDenied, err)
		return nil
	}

	holders := map[string]*Caller{}
	var all []*Caller
	for _, h := range usage.Holders {
		holders[h.ID] = &Caller{Kind: h.Kind, Name: h.Name}
		all = append(all, holders[h.ID])
	}
	n.Describe(ctx, c, all)
	return holders
}

func (n *Callers) maySeeHolders(ctx context.Context, c *Cluster) bool {
	if self, err := api.ShowSelf.Call(ctx, c, api.None{}); err == nil {
		return slices.Contains(self.Actions, policy.UsageRead.String())
	}

	// A Consul server does not list the caller's actions, so only the request itself can tell.
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Since(n.holdersDenied) > denialPause
}

// Describe sets the descriptions of the callers that are Consul tokens.
func (n *Callers) Describe(ctx context.Context, c *Cluster, callers []*Caller) {
	tokens := slices.DeleteFunc(slices.Clone(callers), func(c *Caller) bool { return c.Kind != "token" })
	if len(tokens) == 0 {
		return
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	isNew := func(c *Caller) bool {
		_, known := n.descriptions[c.Name]
		return !known
	}
	outdated := time.Since(n.readAt) > descriptionAge || slices.ContainsFunc(tokens, isNew)
	if outdated && time.Since(n.tokensDenied) > denialPause {
		n.readDescriptions(ctx, c)
	}

	for _, token := range tokens {
		token.Description = n.descriptions[token.Name]
		n.descriptions[token.Name] = token.Description // A deleted token is not new the next time.
	}
}

func (n *Callers) readDescriptions(ctx context.Context, c *Cluster) {
	var tokens []struct{ AccessorID, Description string }
	_, err := c.Consul().Get(ctx, "/v1/acl/tokens", nil, &tokens)
	noteDenial(&n.tokensDenied, err)

	n.descriptions = map[string]string{}
	n.readAt = time.Now()
	for _, t := range tokens {
		n.descriptions[t.AccessorID] = t.Description
	}
}

func noteDenial(at *time.Time, err error) {
	if err == nil {
		return
	}
	if kind := fault.From(err).Kind; kind == fault.Denied || kind == fault.Unauthenticated {
		*at = time.Now()
	}
}
