package services

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
)

// state is the health of a check, an instance, a service or a node. Lists show higher values first.
type state int

const (
	unknown state = iota
	unchecked
	passing
	maintenance
	warning
	critical
)

// String returns the label of the state.
func (s state) String() string {
	return [...]string{"Unknown", "No checks", "Passing", "Maintenance", "Warning", "Critical"}[s]
}

// Class returns the CSS class of the state's color.
func (s state) Class() string { return [...]string{"", "", "ok", "svc-planned", "warn", "bad"}[s] }

// Icon returns the name of the state's icon.
func (s state) Icon() string { return [...]string{"info", "info", "ok", "info", "warn", "bad"}[s] }

// Failing reports whether a query with ?passing omits an instance in this state.
func (s state) Failing() bool { return s > passing }

// Unchecked reports whether there are no checks.
func (s state) Unchecked() bool { return s == unchecked }

// param returns the value of the parameter that filters by the state.
func (s state) param() string { return strings.ToLower(strings.ReplaceAll(s.String(), " ", "-")) }

// node is embedded in pages. Its name must not hide the field Node from their templates.
type node consultypes.Node

type check consultypes.Check

type instance struct {
	Node    node
	Service consultypes.Service
	Checks  []check // of the node and of the instance
}

// State returns the state of the check.
func (c check) State() state {
	switch {
	case c.Status == "passing":
		return passing
	case c.Status == "warning":
		return warning
	case c.CheckID == consultypes.NodeMaintenanceID || c.CheckID == consultypes.ServiceMaintenanceID+c.ServiceID:
		return maintenance
	}
	return critical
}

// Title returns the name of the check, or its ID if it has no name.
func (c check) Title() string { return cmp.Or(c.Name, c.CheckID) }

// stateOf returns the state of an instance or a node. As in Consul, maintenance overrides the other
// checks, which are expected to fail meanwhile.
func stateOf(checks []check) state {
	worst := unchecked
	for _, c := range checks {
		if c.State() == maintenance {
			return maintenance
		}
		worst = max(worst, c.State())
	}
	return worst
}

// worstFirst sorts checks by state. Checks of a node precede the checks of services, because a
// failed node is the more likely cause.
func worstFirst(checks []check) []check {
	slices.SortStableFunc(checks, func(a, b check) int {
		return cmp.Or(cmp.Compare(b.State(), a.State()), cmp.Compare(min(len(a.ServiceID), 1), min(len(b.ServiceID), 1)))
	})
	return checks
}

// failing returns the checks that are not passing, with the worst first.
func failing(checks []check) (found []check) {
	for _, c := range checks {
		if c.State().Failing() {
			found = append(found, c)
		}
	}
	return worstFirst(found)
}

// State returns the state of the instance.
func (i instance) State() state { return stateOf(i.Checks) }

// Passing returns the number of passing checks.
func (i instance) Passing() int { return len(i.Checks) - len(failing(i.Checks)) }

// Address returns the address at which clients reach the instance.
func (i instance) Address() string {
	host := cmp.Or(i.Service.Address, i.Node.Address)
	switch {
	case i.Service.SocketPath != "":
		return i.Service.SocketPath
	case i.Service.Port == 0:
		return host
	}
	return net.JoinHostPort(host, strconv.Itoa(i.Service.Port))
}

// texts returns what a filter searches.
func (i instance) texts() []string {
	return slices.Concat([]string{i.Service.ID, i.Service.Service, i.Node.Node, i.Address()}, i.Service.Tags, pairs(i.Service.Meta))
}

// tally counts instances by state.
type tally consultypes.Tally

func (t *tally) add(s state) {
	switch s {
	case critical:
		t.Critical++
	case warning:
		t.Warning++
	case maintenance:
		t.Maintenance++
	case passing:
		t.Passing++
	default:
		t.Unchecked++
	}
}

// Healthy returns the number of instances without a failing check.
func (t tally) Healthy() int { return t.Passing + t.Unchecked }

// Total returns the number of instances.
func (t tally) Total() int { return t.Healthy() + t.Warning + t.Critical + t.Maintenance }

// State returns the worst state of an instance.
func (t tally) State() state {
	switch {
	case t.Critical > 0:
		return critical
	case t.Warning > 0:
		return warning
	case t.Maintenance > 0:
		return maintenance
	case t.Passing > 0:
		return passing
	case t.Unchecked > 0:
		return unchecked
	}
	return unknown
}

// stripe is a part of a bar that is 100 units wide.
type stripe struct {
	Class    string
	X, Width int
}

// Bar returns the shares of the states. A single failing instance among thousands stays visible.
func (t tally) Bar() (bar []stripe) {
	const least = 4
	x := 0
	for _, part := range []struct {
		state state
		n     int
	}{{critical, t.Critical}, {warning, t.Warning}, {maintenance, t.Maintenance}, {passing, t.Passing}, {unchecked, t.Unchecked}} {
		if part.n > 0 {
			bar = append(bar, stripe{Class: part.state.Class(), Width: part.n})
		}
	}
	for i := range bar {
		bar[i].X, bar[i].Width = x, least+bar[i].Width*(100-least*len(bar))/t.Total()
		if x += bar[i].Width; i == len(bar)-1 {
			bar[i].Width += 100 - x
		}
	}
	return bar
}
