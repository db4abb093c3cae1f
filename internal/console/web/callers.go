package web

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// descriptionAge is how long the descriptions of tokens are reused.
const descriptionAge = time.Minute

// Caller identifies a client of the cluster, as `holdfast top` does.
type Caller struct {
	Kind, Name  string
	Description string // of a Consul token, if the user may read it
}

// Title returns the description of a token, or else the caller's name.
func (c Caller) Title() string { return cmp.Or(c.Description, c.Name) }

// Callers names the clients of a cluster. The names only add to a page, so its methods report no
// errors. It names no caller in the console of a Consul agent, whose users would share what it
// remembers. The zero value is ready for concurrent use.
type Callers struct {
	mu           sync.Mutex
	descriptions map[string]string // by accessor ID
	readAt       time.Time
}

// Holders returns the holders of leases and sessions, by ID. It omits unknown holders, and returns nil
// if the user may not see callers or the server cannot name them.
func (n *Callers) Holders(ctx context.Context, r *Request, ids []string) map[string]*Caller {
	if r.Cluster == nil || len(ids) == 0 || !r.MayDo(policy.UsageRead) {
		return nil
	}
	usage, err := api.ShowUsage.Call(ctx, r.Cluster, admintypes.UsageQuery{Holders: strings.Join(ids, ",")})
	if err != nil {
		return nil
	}

	holders := map[string]*Caller{}
	var all []*Caller
	for _, h := range usage.Holders {
		holders[h.ID] = &Caller{Kind: h.Kind, Name: h.Name}
		all = append(all, holders[h.ID])
	}
	n.Describe(ctx, r, all)
	return holders
}

// Describe sets the descriptions of the callers that are Consul tokens.
func (n *Callers) Describe(ctx context.Context, r *Request, callers []*Caller) {
	tokens := slices.DeleteFunc(slices.Clone(callers), func(c *Caller) bool { return c.Kind != "token" })
	if r.Cluster == nil || len(tokens) == 0 || !r.MayDo(policy.AccessRead) {
		return
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	isNew := func(c *Caller) bool {
		_, known := n.descriptions[c.Name]
		return !known
	}
	if time.Since(n.readAt) > descriptionAge || slices.ContainsFunc(tokens, isNew) {
		n.readDescriptions(ctx, r)
	}

	for _, token := range tokens {
		token.Description = n.descriptions[token.Name]
		n.descriptions[token.Name] = token.Description // A deleted token is not new the next time.
	}
}

func (n *Callers) readDescriptions(ctx context.Context, r *Request) {
	var tokens []struct{ AccessorID, Description string }
	_, _ = r.Consul.Get(ctx, "/v1/acl/tokens", nil, &tokens) // After a failure, pages show the accessor IDs.

	n.descriptions = map[string]string{}
	n.readAt = time.Now()
	for _, t := range tokens {
		n.descriptions[t.AccessorID] = t.Description
	}
}
