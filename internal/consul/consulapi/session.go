package consulapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/uuid"
	"holdfast.dev/holdfast/internal/store/catalog"
)

func wireSession(s *catalog.Session) consultypes.Session {
	out := consultypes.Session{ID: s.ID, Name: s.Name, Node: s.Node, LockDelay: time.Duration(s.LockDelay), Behavior: s.Behavior, TTL: s.TTL,
		NodeChecks: list(s.NodeChecks), CreateIndex: s.CreateIndex, ModifyIndex: s.ModifyIndex}
	for _, sc := range s.ServiceChecks {
		out.ServiceChecks = append(out.ServiceChecks, consultypes.ServiceCheck(sc))
	}
	return out
}

func wireSessions(of []catalog.Session) []consultypes.Session {
	out := make([]consultypes.Session, len(of))
	for i := range of {
		out[i] = wireSession(&of[i])
	}
	return out
}

// sessionRequest is the body of session/create. Response-only fields are accepted and ignored,
// because clients use the same structure for requests and responses.
type sessionRequest struct {
	ID            string
	Name          string
	Node          string
	LockDelay     lockDelay
	Behavior      string
	TTL           string
	NodeChecks    checkIDs
	ServiceChecks []consultypes.ServiceCheck
	Checks        checkIDs // legacy field for checks of any kind; added to NodeChecks
	Namespace     string
	Partition     string
	Datacenter    string
	CreateIndex   uint64
	ModifyIndex   uint64
}

// lockDelay is a duration in one of Consul's formats: a string such as "15s", or a number. Numbers
// below 1000 are seconds, and larger numbers are nanoseconds.
type lockDelay time.Duration

// UnmarshalJSON accepts a string or a number.
func (d *lockDelay) UnmarshalJSON(data []byte) error {
	var v any
	dec := json.NewDecoder(bytes.NewReader(data))
	if err := dec.Decode(&v); err != nil {
		return err
	}
	switch v := v.(type) {
	case nil: // null is equivalent to a missing field
		return nil
	case string:
		parsed, err := time.ParseDuration(v)
		if err != nil {
			return err
		}
		*d = lockDelay(parsed)
	case float64:
		if math.Abs(v) > math.MaxInt64/2 {
			return fmt.Errorf("invalid lock delay %v", v)
		}
		*d = lockDelay(v)
	default:
		return fmt.Errorf("invalid lock delay %s", data)
	}
	if *d < 0 {
		return fmt.Errorf("invalid lock delay %s: must not be negative", data)
	}
	if *d < 1000 {
		*d *= lockDelay(time.Second)
	}
	return nil
}

const (
	minSessionTTL    = 10 * time.Second
	maxSessionTTL    = 24 * time.Hour
	defaultLockDelay = 15 * time.Second
	serfHealth       = "serfHealth"
	behaviorReleases = "release"
	behaviorDeletes  = "delete"
)

// checkTTL returns an error if a session TTL is invalid. Patroni matches on the error text.
func checkTTL(text string) error {
	if text == "" {
		return nil
	}
	ttl, err := time.ParseDuration(text)
	if err != nil {
		return refuse(http.StatusInternalServerError, "Session TTL '%s' invalid: %v", text, err)
	}
	if ttl != 0 && (ttl < minSessionTTL || ttl > maxSessionTTL) {
		return refuse(http.StatusInternalServerError, "Invalid Session TTL '%d', must be between [10s=24h0m0s]", int64(ttl))
	}
	return nil
}

// checkIDs is a list of check IDs that records whether its field was present. Null and an empty
// list both mean no checks, which differs from omitting the field.
type checkIDs struct {
	present bool
	ids     []string
}

// UnmarshalJSON accepts a list or null.
func (c *checkIDs) UnmarshalJSON(data []byte) error {
	c.present = true
	return json.Unmarshal(data, &c.ids)
}

// nodeChecks returns the checks that a session depends on, apart from ServiceChecks. serfHealth is
// included by default, so that the session is invalidated when its node fails. serfHealth is
// omitted if NodeChecks is set and does not list serfHealth, or if Checks is explicitly empty.
func (r *sessionRequest) nodeChecks() []string {
	ids := slices.Clone(r.NodeChecks.ids)
	if !r.NodeChecks.present && (!r.Checks.present || len(r.Checks.ids) > 0) {
		ids = []string{serfHealth}
	}
	for _, id := range r.Checks.ids {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (c *call) sessionCreate() error {
	req := sessionRequest{LockDelay: lockDelay(defaultLockDelay)}
	if err := c.decode(&req, true); err != nil {
		return err
	}
	if err := onlyDefault(req.Namespace, req.Partition); err != nil {
		return err
	}
	if err := c.api.inDatacenter(req.Datacenter); err != nil {
		return err
	}
	s := &catalog.Session{Name: req.Name, Node: req.Node, LockDelay: int64(req.LockDelay), Behavior: req.Behavior, TTL: req.TTL}
	if s.Node == "" {
		s.Node = c.api.o.Node
	}
	switch s.Behavior {
	case "":
		s.Behavior = behaviorReleases
	case behaviorReleases, behaviorDeletes:
	default:
		return refuse(http.StatusInternalServerError, "Invalid Behavior setting '%s'", s.Behavior)
	}
	if err := checkTTL(s.TTL); err != nil {
		return err
	}
	s.NodeChecks = req.nodeChecks()
	for _, sc := range req.ServiceChecks {
		if err := onlyDefault(sc.Namespace); err != nil {
			return err
		}
		s.ServiceChecks = append(s.ServiceChecks, catalog.ServiceCheck{ID: sc.ID})
	}
	var err error
	if s.ID, err = uuid.New(c.api.o.Rand); err != nil {
		return err
	}
	out, err := c.discover(catalog.Op{Verb: catalog.SessionCreate, Session: s})
	if err != nil {
		return err
	}
	if len(out.Failures) > 0 {
		return refuse(http.StatusInternalServerError, "apply failed: %s", out.Failures[0].What)
	}
	return c.ok(struct{ ID string }{s.ID})
}

// needSession checks that the path names a session, and converts the ID to lower case, in which
// sessions are stored.
func (c *call) needSession() error {
	c.name = strings.ToLower(c.name)
	return c.needName("Missing session")
}

// sessionDestroy succeeds if the session does not exist, as in Consul. A malformed ID is an error,
// because the session that the caller meant would keep its locks.
func (c *call) sessionDestroy() error {
	if err := c.needSession(); err != nil {
		return err
	}
	if !uuid.Valid(c.name) {
		return refuse(http.StatusInternalServerError, "Session lookup failed: %q is not a valid UUID", c.name)
	}
	out, err := c.discover(catalog.Op{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: c.name}})
	if err != nil {
		return err
	}
	if len(out.Failures) > 0 {
		return refuse(http.StatusInternalServerError, "apply failed: %s", out.Failures[0].What)
	}
	return c.ok(true)
}

func (c *call) sessionRenew() error {
	if err := c.needSession(); err != nil {
		return err
	}
	s, err := c.api.o.Directory.RenewSession(c.r.Context(), c.who, c.name)
	if f := fault.From(err); f != nil && f.Kind == fault.NotFound {
		return refuse(http.StatusNotFound, "Session id '%s' not found", c.name)
	}
	if err != nil {
		return err
	}
	return c.ok([]consultypes.Session{wireSession(&s)})
}

func (c *call) sessionInfo() error {
	if err := c.needSession(); err != nil {
		return err
	}
	return c.sessions(catalog.QuerySession)
}

func (c *call) sessionNode() error {
	if err := c.needName("Missing node name"); err != nil {
		return err
	}
	return c.sessions(catalog.QueryNodeSessions)
}

func (c *call) sessionList() error { return c.sessions(catalog.QuerySessions) }

func (c *call) sessions(kind catalog.Kind) error {
	if err := c.parsePlainReading(); err != nil {
		return err
	}
	found, err := c.lookup(catalog.Query{Kind: kind, Name: c.name})
	if err != nil {
		return err
	}
	c.meta(found)
	return c.ok(wireSessions(found.Sessions))
}
