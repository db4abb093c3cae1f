package web

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Limits of the questions about permissions.
const (
	askTimeout = 5 * time.Second
	// selfAge is how long a description of the user is reused, and how long a page waits for a newer
	// one. The description needs a quorum, but some pages do not.
	selfAge = time.Second
)

// selfCache holds the cluster's description of the user of `holdfast ui`, which has only one user.
type selfCache struct {
	mu    sync.Mutex
	self  *admintypes.AccessSelf // nil until the cluster has described the user
	stale time.Time              // when to ask again
	wait  context.Context        // ends when pages should stop waiting for the latest question
}

// get returns a recent description, or the last one during an outage.
func (c *selfCache) get(r *Request) *admintypes.AccessSelf {
	select {
	case <-c.ask(r.Cluster).Done():
	case <-r.Context().Done():
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.self
}

// ask begins to renew a stale description, and returns how long to wait for it.
func (c *selfCache) ask(cluster *backend.Cluster) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.stale) {
		return c.wait
	}

	patience := selfAge
	if c.wait == nil {
		patience = askTimeout // There is no earlier answer to fall back on.
	}
	wait, answered := context.WithTimeout(context.Background(), patience)
	c.wait = wait
	c.stale = time.Now().Add(askTimeout + selfAge)

	go func() {
		defer answered()
		ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
		defer cancel()
		self, err := api.ShowSelf.Call(ctx, cluster, api.None{})

		c.mu.Lock()
		defer c.mu.Unlock()
		c.stale = time.Now().Add(selfAge)
		switch {
		case err == nil:
			c.self = &self
		case errors.Is(err, admintypes.ErrConsulAgent):
			c.self = &admintypes.AccessSelf{Mode: string(config.ModeConsul)}
		}
	}()
	return wait
}

// self returns what is known about the user. The mode is empty if nothing is.
func (r *Request) self() *admintypes.AccessSelf {
	if r.Cluster == nil {
		return &admintypes.AccessSelf{Mode: string(config.ModeConsul)}
	}
	if r.described == nil {
		r.described = r.site.self.get(r)
	}
	if r.described == nil {
		r.described = new(admintypes.AccessSelf)
	}
	return r.described
}

// Mode returns the mode of the cluster, or 0 if it is unknown.
func (r *Request) Mode() api.Mode {
	switch config.Mode(r.self().Mode) {
	case config.ModeServer:
		return api.Server
	case config.ModeEtcd:
		return api.Etcd
	case config.ModeConsul:
		return api.Consul
	}
	return 0
}

// MayDo reports whether the user may perform an administrative action, or whether that is unknown.
func (r *Request) MayDo(a policy.Action) bool {
	return r.May(r.Do(a))
}

// May reports whether the cluster answers a question with yes, or cannot answer it.
func (r *Request) May(q policy.Question) bool {
	return !r.refusals([]policy.Question{q})[q]
}

// Do returns the question whether the user may perform an administrative action.
func (r *Request) Do(a policy.Action) policy.Question {
	if r.Mode() == api.Consul {
		verb, space := a.UnderACLs()
		return policy.Question{Verb: verb, Space: space, Scope: policy.OneName}
	}
	return policy.Question{Verb: policy.Do, Space: policy.Control, Action: a}
}

// refusals returns the questions that the cluster answers with no. A question that it cannot answer
// is not among them, so an outage or a member of an earlier release hides nothing.
func (r *Request) refusals(questions []policy.Question) map[policy.Question]bool {
	refused := map[policy.Question]bool{}
	var consul []policy.Question
	for _, q := range questions {
		if _, seen := refused[q]; seen {
			continue
		}
		refused[q] = false

		switch self := r.self(); {
		case q.Space == policy.Control && q.Action != policy.NoAction && self.AuthEnabled != nil:
			refused[q] = !slices.Contains(self.Actions, q.Action.String())
		case q.Space == policy.EtcdKey && self.Keys != nil:
			refused[q] = !q.Within(spansOf(self.Keys, q.Verb))
		case q.Space.IsConsul() && r.Mode() != api.Etcd:
			consul = append(consul, q)
		}
	}

	ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
	defer cancel()
	for batch := range slices.Chunk(consul, consultypes.MaxQuestions) {
		for i, allowed := range r.askConsul(ctx, batch) {
			refused[batch[i]] = !allowed
		}
	}
	return refused
}

// askConsul returns an answer for each question, or nil.
func (r *Request) askConsul(ctx context.Context, questions []policy.Question) []bool {
	query := url.Values{}
	for _, q := range questions {
		query.Add("q", q.String())
	}

	var answers []bool
	_, err := r.Consul.Get(ctx, "/v1/holdfast/permitted", query, &answers)
	if err != nil && fault.From(err).Kind == fault.Denied {
		r.rejected = true
	}
	if err != nil || len(answers) != len(questions) {
		return nil
	}
	return answers
}

func spansOf(keys *admintypes.KeyAccess, verb policy.Verb) []policy.Span {
	permitted := keys.Read
	if verb == policy.Write {
		permitted = keys.Write
	}

	spans := make([]policy.Span, len(permitted))
	for i, s := range permitted {
		spans[i] = policy.Span(s)
	}
	return spans
}

// reasonFor tells the user which permission is missing.
func reasonFor(q policy.Question) string {
	if q.Space == policy.Control {
		return fmt.Sprintf("You lack the permission %q.", q.Action)
	}

	permission := q.Space.String() + ":" + q.Verb.String()
	name := Text(Shorten(200, q.Name))
	switch {
	case q.Name == "" && q.Scope == policy.EveryName:
		return fmt.Sprintf("You lack the permission %s for all names.", permission)
	case q.Name == "":
		return fmt.Sprintf("You lack the permission %s.", permission)
	case q.Scope == policy.EveryName:
		return fmt.Sprintf(`You lack the permission %s for all names that begin with "%s".`, permission, name)
	}
	return fmt.Sprintf(`You lack the permission %s for "%s".`, permission, name)
}
