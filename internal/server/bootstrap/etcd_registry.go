package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/state"
)

// Errors of a discovery service. Neither they nor their hints may contain the token.
var (
	errDuplicateSelf   = fault.New(fault.Conflict, "found duplicate id in discovery service")
	errDuplicateName   = fault.New(fault.Conflict, "found duplicate name in discovery service")
	errClusterFull     = fault.New(fault.Conflict, "discovery service: cluster is full")
	errNoSize          = fault.New(fault.NotFound, "discovery service: size key not found")
	errBadSize         = fault.New(fault.Invalid, "discovery service: invalid cluster size")
	errBadRegistration = fault.New(fault.Invalid, "discovery service: a registration is invalid")
	errServiceDown     = fault.New(fault.Unavailable, "the discovery service is unavailable")
)

// Parts of hints.
const (
	useNewToken = "stop the members that wait for this token, create a new discovery token, and start every member with it and an empty data directory"
	joinInstead = "run `etcdctl member remove` for this member if it is listed, run `etcdctl member add`, " +
		"and start this member with the printed --initial-cluster and --initial-cluster-state=existing instead of the discovery flags"
)

const (
	maxDiscoverySize = 99
	// discoveryWatch limits one wait for a change. A watch misses a change of the size, and its
	// connection may break unnoticed.
	discoveryWatch = 30 * time.Second
)

// registry is the directory of one token in a discovery service. Its methods return errServiceDown
// for failures that may be temporary.
type registry interface {
	// size returns the number of initial members as text, or errNoSize.
	size(ctx context.Context) (string, error)
	// list returns the registrations in any order, and the service's current index.
	list(ctx context.Context) ([]registration, int64, error)
	// create adds a registration, or returns errDuplicateSelf if the ID exists.
	create(ctx context.Context, id, value string) error
	// watch returns after a change that follows the index, after a failure, or when ctx is done.
	watch(ctx context.Context, index int64)
	close()
}

// registration is a member's entry in a registry. The value has the syntax of --initial-cluster.
type registration struct {
	id, value string
	created   int64
}

// roster is the content of a registry. The first size registrations are the initial members.
type roster struct {
	size    int
	entries []registration // in the order of creation; at most size
	index   int64
}

func (r roster) full() bool { return len(r.entries) == r.size }

func (r roster) find(id string) int {
	return slices.IndexFunc(r.entries, func(e registration) bool { return e.id == id })
}

// members returns the entries as members, or an error if they cannot form a cluster.
func (r roster) members() (members []config.Peer, err error) {
	for _, e := range r.entries {
		peers, err := config.ParseInitialCluster(e.value)
		if err != nil || len(peers) != 1 {
			return nil, errBadRegistration.WithHint("registration %d does not consist of one name and its peer URLs: %s", len(members)+1, useNewToken)
		}
		if hasName(members, peers[0].Name) {
			return nil, errDuplicateName.WithHint("two members registered as %.64q. Give each member its own --name, %s", peers[0].Name, useNewToken)
		}
		members = append(members, peers[0])
	}
	return members, nil
}

func hasName(members []config.Peer, name string) bool {
	return slices.ContainsFunc(members, func(p config.Peer) bool { return p.Name == name })
}

// registrar runs etcd's discovery protocol for one member. Versions 2 and 3 of the protocol differ
// only in the registry.
//
// A member registers at most once. A member that finds its own registration cannot tell an
// interrupted start from a lost disk or a copy of itself, so it never continues.
type registrar struct {
	service registry
	token   string
	name    string
	urls    []string
	log     *slog.Logger
}

// run registers the member, and returns the initial cluster once enough members have registered.
func (r *registrar) run(ctx context.Context) (string, error) {
	own := registration{id: r.id(r.urls), value: r.name + "=" + strings.Join(r.urls, ","+r.name+"=")}
	before, err := r.read(ctx, time.Now().Add(JoinTimeout))
	if err != nil {
		return "", err
	}
	if err := r.check(before, own.id); err != nil {
		return "", err
	}
	switch err := r.service.create(ctx, own.id, own.value); {
	case errors.Is(err, errDuplicateSelf):
		return "", duplicate(before)
	case errors.Is(err, errServiceDown): // a second attempt could not tell whose registration it finds
		return "", errServiceDown.WithHint("the registration was not confirmed (%s). Start this member again", fault.From(err).Hint)
	case err != nil:
		return "", err
	}
	return r.await(ctx, own)
}

func (r *registrar) id(urls []string) string {
	return strconv.FormatUint(state.MemberID(urls, r.token), 16)
}

// check returns the reason why this member must not register. A refused member leaves no entry, so
// the token remains usable.
func (r *registrar) check(now roster, id string) error {
	switch {
	case now.find(id) >= 0:
		return duplicate(now)
	case now.full():
		return full(now)
	}
	members, err := now.members()
	if err != nil {
		return err
	}
	if hasName(members, r.name) {
		return errDuplicateName.WithHint("a member with other peer URLs has registered as %q. Give this member its own --name. If its address has changed instead, %s", r.name, useNewToken)
	}
	for i, m := range members {
		if now.entries[i].id != r.id(m.URLs.Strings()) {
			r.log.Warn("another member registered with a different ID than this member computes for it", "member", m.Name,
				"hint", "the discovery URL must be spelled identically on all members, or they cannot form a cluster")
		}
	}
	return nil
}

func duplicate(now roster) error {
	const cause = "this member registered during an earlier start, or another member has the same --initial-advertise-peer-urls"
	if now.full() {
		return errDuplicateSelf.WithHint("%s. If the member has data, correct --data-dir. To join the running cluster, %s. If the cluster never had a quorum, %s", cause, joinInstead, useNewToken)
	}
	return errDuplicateSelf.WithHint("%s. The token cannot be used again: %s", cause, useNewToken)
}

func full(now roster) error {
	return errClusterFull.WithHint("all %d initial members have registered. To join their cluster, %s. For another cluster, use a new discovery token", now.size, joinInstead)
}

// await returns the initial cluster once it is complete. It outlasts any outage of the service,
// because the member could not register again after an exit.
func (r *registrar) await(ctx context.Context, own registration) (string, error) {
	for {
		now, err := r.read(ctx, time.Time{})
		if err != nil {
			return "", err
		}
		at := now.find(own.id)
		switch {
		case at < 0 && now.full():
			return "", full(now)
		case at >= 0 && now.entries[at].value != own.value:
			return "", duplicate(now)
		}
		if _, err := now.members(); err != nil {
			return "", err
		}
		if now.full() {
			var parts []string
			for _, e := range now.entries {
				parts = append(parts, e.value)
			}
			return strings.Join(parts, ","), nil
		}
		r.log.Info("waiting for other members to register", "registered", len(now.entries), "needed", now.size)
		began := time.Now()
		limit, cancel := context.WithTimeout(ctx, discoveryWatch)
		r.service.watch(limit, now.index)
		cancel()
		if !wait.For(ctx, joinPause-time.Since(began)) { // a failing watch returns at once
			return "", ctx.Err()
		}
	}
}

// read returns the roster. It retries temporary failures until the deadline, or indefinitely if the
// deadline is zero.
func (r *registrar) read(ctx context.Context, deadline time.Time) (roster, error) {
	const remedy = "check that the discovery service is running and that this member can reach and access it"
	for attempt := 0; ; attempt++ {
		now, err := fetchRoster(ctx, r.service)
		switch {
		case ctx.Err() != nil:
			return roster{}, ctx.Err()
		case !errors.Is(err, errServiceDown):
			return now, err
		case !deadline.IsZero() && time.Now().After(deadline):
			return roster{}, errServiceDown.WithHint("%s. This member has not registered: %s, and start the member again. "+
				"Alternatively, replace the discovery flags with --initial-cluster on all members", fault.From(err).Hint, remedy)
		}
		r.log.Warn("the discovery service is unavailable; retrying", "error", fault.From(err).Hint, "hint", remedy)
		wait.For(ctx, wait.Backoff{First: joinPause, Limit: 8 * time.Second}.Delay(attempt))
	}
}

// fetchRoster reads the size after the registrations, and each time. A member that sees a
// registration therefore also sees an earlier change of the size.
func fetchRoster(ctx context.Context, service registry) (roster, error) {
	entries, index, err := service.list(ctx)
	if err != nil {
		return roster{}, err
	}
	text, err := service.size(ctx)
	if err != nil {
		return roster{}, err
	}
	size, err := strconv.Atoi(text)
	if err != nil || size < 1 || size > maxDiscoverySize {
		return roster{}, errBadSize.WithHint("set the token's _config/size to the number of initial members, from 1 to %d", maxDiscoverySize)
	}
	slices.SortStableFunc(entries, func(a, b registration) int { return cmp.Compare(a.created, b.created) })
	return roster{size: size, entries: entries[:min(size, len(entries))], index: index}, nil
}
