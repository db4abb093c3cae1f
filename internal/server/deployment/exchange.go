package deployment

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

const (
	exchangePath = "/holdfast/v1/listed"
	proofHeader  = "Holdfast-Proof"
	maxRequest   = 32 << 10
	maxResponse  = 1 << 20
	stateTimeout = 3 * time.Second
	joinTimeout  = 30 * time.Second
)

// request asks a host for its report and, if Join is set, for admission.
type request struct {
	To   string                `json:"to"`
	Join *pkitypes.JoinRequest `json:"join,omitempty"`
	// Member and Run describe the sender if it is a member; see report.
	Member uint64 `json:"member,omitempty,string"`
	Run    uint64 `json:"run,omitempty,string"`
}

type response struct {
	Report  report                 `json:"report"`
	Joined  *pkitypes.JoinResponse `json:"joined,omitempty"`
	Refusal *admintypes.Problem    `json:"refusal,omitempty"`
}

var errUnproved = fault.New(fault.Unauthenticated, "it does not prove the same join secret")

// session proves the messages of one TLS connection.
type session struct {
	secret  certs.JoinSecret
	binding []byte
}

func newSession(secret certs.JoinSecret, state *tls.ConnectionState) (s session, err error) {
	if state == nil || state.Version < tls.VersionTLS13 {
		return s, errUnproved
	}
	binding, err := state.ExportKeyingMaterial("EXPORTER-holdfast-listed", nil, 32)
	return session{secret, binding}, err
}

// prove adds the proof of body to h. The direction is "request" or "response".
func (s session) prove(direction string, h http.Header, body []byte) {
	h.Set(proofHeader, hex.EncodeToString(s.secret.Prove([]byte(direction), s.binding, body)))
}

// decode reads a message into v, and parses it only after its proof has been verified.
func (s session) decode(direction string, h http.Header, r io.Reader, v any) error {
	body, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	proof, err := hex.DecodeString(h.Get(proofHeader))
	if err != nil || !s.secret.Verify(proof, []byte(direction), s.binding, body) {
		return errUnproved
	}
	return json.Unmarshal(body, v)
}

// call sends one request to a listed host, on a new connection.
func call(ctx context.Context, env authn.Env, secret certs.JoinSecret, to config.ListedMember, message request) (*response, error) {
	conn, err := authn.DialUnverified(ctx, env, to.Address())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	s, err := newSession(secret, new(conn.ConnectionState()))
	if err != nil {
		return nil, err
	}
	message.To = to.Name
	body, err := json.Marshal(message)
	if err != nil {
		return nil, err
	}
	q, err := http.NewRequest(http.MethodPost, "https://"+to.Address()+exchangePath, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	s.prove("request", q.Header, body)
	if err := q.Write(conn); err != nil {
		return nil, err
	}
	return s.readResponse(conn, to.Name)
}

func (s session) readResponse(conn io.Reader, name string) (*response, error) {
	h, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxResponse)), nil)
	if err != nil {
		return nil, err
	}
	defer h.Body.Close()
	if h.StatusCode == http.StatusNotFound {
		return nil, fault.New(fault.Unsupported, "it runs without cluster.members, or as a drill")
	}
	r := new(response)
	if err := s.decode("response", h.Header, h.Body, r); err != nil {
		return nil, err
	}
	if r.Report.Name != name {
		return nil, fault.New(fault.Conflict, "the host at its address runs as "+r.Report.Name)
	}
	return r, nil
}

// serveExchange passes a proved request to answer. It returns an error if the request is rejected,
// and then reveals nothing that depends on the secret.
func serveExchange(w http.ResponseWriter, r *http.Request, secret certs.JoinSecret, answer func(request) response) error {
	var q request
	var body []byte
	s, err := newSession(secret, r.TLS)
	if err == nil {
		err = s.decode("request", r.Header, io.LimitReader(r.Body, maxRequest), &q)
	}
	if err == nil {
		body, err = json.Marshal(answer(q))
	}
	if err != nil {
		w.WriteHeader(http.StatusForbidden)
		return err
	}
	s.prove("response", w.Header(), body)
	w.Write(body)
	return nil
}

// ask returns the report of a listed host.
func ask(ctx context.Context, env authn.Env, secret certs.JoinSecret, to config.ListedMember, message request) report {
	ctx, cancel := context.WithTimeout(ctx, wait.AllowLookup("https://"+to.Address(), stateTimeout))
	defer cancel()
	r, err := call(ctx, env, secret, to, message)
	if err != nil {
		return report{Name: to.Name, silence: describeSilence(to, err)}
	}
	return r.Report
}

// describeSilence returns a text that is the same for every attempt, and contains nothing that an
// unproved server has sent.
func describeSilence(to config.ListedMember, err error) string {
	if f, ok := errors.AsType[*fault.Error](err); ok {
		return f.Reason
	}
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return to.Host + " cannot be resolved"
	}
	return "no response from " + to.Address()
}
