package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	// readyTimeout exceeds the 3 seconds within which a member answers a health check.
	readyTimeout = 5 * time.Second
	// electionTime is how long a snapshot waits for the cluster to elect a leader.
	electionTime = 10 * time.Second
	readyPause   = 500 * time.Millisecond
)

var errOnlyCorrupt = errors.New("a CORRUPT alarm is raised, and no member that responded is known to be intact")

// chooseEndpoints returns the endpoints for an etcdctl command line. Most commands fail over between
// endpoints, but `snapshot save` accepts only one, and two other commands exit if the first is down.
func chooseEndpoints(args, env, endpoints []string, warnings io.Writer) ([]string, error) {
	switch p := newMemberProbe(args, env); {
	case !needsServer(args), usesSRV(args, env):
	case isCommand(args, "snapshot", "save"):
		source, current, err := p.snapshotSource(endpoints, electionTime)
		if err == nil && !current {
			fmt.Fprintf(warnings, "warning: no member could confirm with a quorum that it is up to date; the snapshot of %s may be missing acknowledged writes\n", source)
		}
		if err == nil && p.reportsCorruption(context.Background(), source) { // without a majority, the alarm may name the wrong member
			fmt.Fprintf(warnings, "warning: a CORRUPT alarm is raised for another member; confirm with `holdfast debug hashes` that the data of %s is intact\n", source)
		}
		return []string{source}, err
	case isCommand(args, "move-leader"), isCommand(args, "check", "datascale"):
		current, others, err := p.survey(endpoints, len(endpoints))
		return append(current, others...), err
	}
	return endpoints, nil
}

// memberProbe queries single members with the TLS settings that etcdctl will use.
type memberProbe struct{ tls authn.Outbound }

func newMemberProbe(args, env []string) memberProbe {
	setting := func(flag string) string {
		value, _ := etcdctlSetting(flag, etcdctlArgs(args), env)
		return value
	}
	skip, given := etcdctlSetting("insecure-skip-tls-verify", args, env)
	return memberProbe{authn.Outbound{CAFile: setting("cacert"), CertFile: setting("cert"), KeyFile: setting("key"), SkipVerify: given && skip != "false"}}
}

func (p memberProbe) client(endpoint string) *adminclient.Client {
	return adminclient.New(adminclient.Options{Endpoints: []string{endpoint}, TLS: p.tls, Env: cmdutil.ClientEnv()})
}

// passes reports whether a health check succeeds. It returns an error if the member does not respond.
// The request needs no permission, so it also works for a user who logs in with a password.
func (p memberProbe) passes(ctx context.Context, endpoint, check string) (bool, error) {
	ctx, cancel := wait.WithTimeout(ctx, readyTimeout, endpoint)
	defer cancel()
	r, err := p.client(endpoint).Do(ctx, adminclient.RawRequest{Method: http.MethodGet, Target: check})
	return r.Status == http.StatusOK, err
}

// ready reports whether the member is a voter that has just completed a linearizable read, and that
// no CORRUPT alarm names. It returns an error if the member does not respond.
func (p memberProbe) ready(ctx context.Context, endpoint string) (bool, error) {
	if ok, err := p.passes(ctx, endpoint, "/readyz?exclude=data_corruption&exclude=disk_latency"); !ok {
		return false, err
	}
	if p.knowsNoCorruption(ctx, endpoint) {
		return true, nil
	}
	s, err := p.client(endpoint).Status(ctx)
	return err == nil && !slices.Contains(corruptMembers(&s), s.Member), nil
}

// knowsNoCorruption reports whether the member confirms that no member has a CORRUPT alarm.
func (p memberProbe) knowsNoCorruption(ctx context.Context, endpoint string) bool {
	ok, _ := p.passes(ctx, endpoint, "/readyz/data_corruption")
	return ok
}

// reportsCorruption reports whether the member responds that some member has a CORRUPT alarm.
func (p memberProbe) reportsCorruption(ctx context.Context, endpoint string) bool {
	ok, err := p.passes(ctx, endpoint, "/readyz/data_corruption")
	return !ok && err == nil
}

// corruptMembers returns the IDs in the CORRUPT alarms of s. It reads etcd's text for the alarms,
// which every release reports. If the alarms leave no majority, it adds the other members: a leader
// whose own data differs may have raised them.
func corruptMembers(s *admintypes.Status) (ids []string) {
	for _, alarm := range s.Alarms {
		member, kind, _ := strings.Cut(strings.TrimSpace(alarm), " ")
		if id, err := strconv.ParseUint(strings.TrimPrefix(member, "memberID:"), 10, 64); err == nil && kind == "alarm:CORRUPT" {
			ids = append(ids, admintypes.HexID(id))
		}
	}
	if len(ids) > 0 && 2*len(ids) >= len(s.Members) {
		for _, m := range s.Members {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func (p memberProbe) isCurrent(endpoint string) bool {
	ok, _ := p.ready(context.Background(), endpoint)
	return ok
}

// survey queries all endpoints at once. It returns, in the given order, those whose members are
// ready and the others that respond. It stops when enough members are ready, and fails if no member
// responds.
func (p memberProbe) survey(endpoints []string, enough int) (current, others []string, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	type result struct {
		ready bool
		err   error
	}
	results := make([]chan result, len(endpoints))
	for i, e := range endpoints {
		results[i] = make(chan result, 1)
		go func() {
			ready, err := p.ready(ctx, e)
			results[i] <- result{ready, err}
		}()
	}
	for i := 0; i < len(endpoints) && len(current) < enough; i++ {
		switch r := <-results[i]; {
		case r.err != nil:
			err = errors.Join(err, r.err)
		case r.ready:
			current = append(current, endpoints[i])
		default:
			others = append(others, endpoints[i])
		}
	}
	if len(current)+len(others) == 0 {
		return nil, nil, cmdutil.WithHint(fmt.Errorf("no member responded at %s: %w", strings.Join(endpoints, ", "), err),
			"start a member, name a running member with --endpoints, or run the command on another member's host")
	}
	return current, others, nil
}

// snapshotSource returns the first endpoint whose member is ready. If no member becomes ready within
// the given time, it returns the result of furthest, and current is false.
func (p memberProbe) snapshotSource(endpoints []string, patience time.Duration) (source string, current bool, err error) {
	for deadline := time.Now().Add(patience); ; {
		ready, others, err := p.survey(endpoints, 1)
		switch {
		case err != nil:
			return "", false, err
		case len(ready) > 0:
			return ready[0], true, nil
		case !time.Now().Before(deadline):
			source, err = p.furthest(others)
			return source, false, err
		}
		wait.For(context.Background(), readyPause)
	}
}

// furthest returns the endpoint of the voter with the highest applied index, or the first endpoint
// if no voter reports its index. It skips a member that any member knows to be corrupt, because a
// member that is cut off may have missed its own alarm.
func (p memberProbe) furthest(endpoints []string) (string, error) {
	ctx := context.Background()
	statuses := map[string]admintypes.Status{}
	var corrupt []string
	alarmed := false
	for _, e := range endpoints {
		if s, err := p.client(e).Status(ctx); err == nil {
			statuses[e], corrupt = s, append(corrupt, corruptMembers(&s)...)
		} else if !p.knowsNoCorruption(ctx, e) {
			alarmed = true
		}
	}
	intact := slices.DeleteFunc(slices.Clone(endpoints), func(e string) bool {
		s, known := statuses[e]
		return slices.Contains(corrupt, s.Member) || !known && (alarmed || len(corrupt) > 0)
	})
	if len(intact) == 0 {
		return "", cmdutil.WithHint(errOnlyCorrupt, "find the corrupt members with `holdfast ctl alarm list` and `holdfast debug hashes`. "+
			"Start another member and run the command on its host, or choose a member with --endpoints")
	}
	applied := make([]uint64, len(intact))
	for i, e := range intact {
		if s := statuses[e]; !s.Learner {
			applied[i] = s.AppliedIndex
		}
	}
	return intact[slices.Index(applied, slices.Max(applied))], nil
}
