package adminapi

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// The protocol is that of cfssl, which Docker Swarm uses for an external CA: the leading manager sends the signing request of a joining
// node, and authenticates with its own node certificate. The subject of that certificate, which this authority has issued, says that it
// is a manager, and of which swarm.
const (
	cfsslPrefix  = "/api/v1/cfssl/"
	swarmProfile = "swarm-node"
	swarmManager = "swarm-manager"
	swarmWorker  = "swarm-worker"

	swarmRootProfile = "CA" // what swarms call the profile of their next root
)

// Codes of cfssl's errors.
const (
	cfsslBadRequest = 1000
	cfsslNotAllowed = 5200
	cfsslInternal   = 1100
)

// cfsslRequest is the body of sign. Unknown fields are ignored, because newer engines add some. A request with a value in a known field that
// this authority does not support is refused.
type cfsslRequest struct {
	Hosts      []string        `json:"hosts"`
	CSR        string          `json:"certificate_request"`
	Subject    *cfsslSubject   `json:"subject"`
	Profile    string          `json:"profile"`
	Label      string          `json:"label"`
	CRL        string          `json:"crl_override"`
	Extensions json.RawMessage `json:"extensions"`
	Serial     json.RawMessage `json:"serial"`
	NotBefore  time.Time       `json:"NotBefore"`
	NotAfter   time.Time       `json:"NotAfter"`
	Precert    bool            `json:"ReturnPrecert"`
}

type cfsslSubject struct {
	CN           string
	Names        []cfsslName `json:"names"`
	SerialNumber string
}

type cfsslName struct {
	C, ST, L, O, OU, SerialNumber string
}

// cfsslAnswer is the envelope of every answer.
type cfsslAnswer struct {
	Success  bool           `json:"success"`
	Result   any            `json:"result"`
	Errors   []cfsslMessage `json:"errors"`
	Messages []cfsslMessage `json:"messages"`
}

type cfsslMessage struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
}

// CFSSLHandler serves one named authority to a Docker swarm that has it as its external CA:
//
//	POST /api/v1/cfssl/sign   for managers of the swarm
//	POST /api/v1/cfssl/info   the authority's certificate
//
// subject returns the subject of the client certificate. The listener must refuse connections without a certificate of this authority, or of the CA of a
// swarm that moves in.
func (a *API) CFSSLHandler(name string, subject func(context.Context) (pkix.Name, bool)) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+cfsslPrefix+"sign", func(w http.ResponseWriter, r *http.Request) {
		var req cfsslRequest
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, admintypes.MaxBody)).Decode(&req); err != nil {
			cfsslProblem(w, http.StatusBadRequest, cfsslBadRequest, "the body is not a signing request: "+err.Error())
			return
		}
		who := a.o.Principal(r.Context())
		shown, ok := subject(r.Context())
		signed, err := a.signFor(r.Context(), name, who, shown, ok, &req)
		if err != nil {
			a.o.Log.Warn("refused a signing request over CFSSL", "authority", name, "by", who.String(), "remote-addr", r.RemoteAddr, "error", err)
			cfsslFault(w, err)
			return
		}
		cfsslWrite(w, http.StatusOK, cfsslAnswer{Success: true, Result: map[string]string{
			"certificate": string(certs.EncodeCertificates(signed)), // without the authority's own certificate: it is the swarm's root, which nodes have
		}})
	})
	mux.HandleFunc("POST "+cfsslPrefix+"info", func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, http.MaxBytesReader(w, r.Body, admintypes.MaxBody)) //nolint:errcheck // label and profile are ignored: there is only one authority
		n, err := a.o.Authority.Directory.Lookup(r.Context(), name)
		if err == nil && n.Certificate() == nil {
			err = pkitypes.ErrNoSuchAuthority
		}
		if err != nil {
			cfsslFault(w, err)
			return
		}
		cfsslWrite(w, http.StatusOK, cfsslAnswer{Success: true, Result: map[string]any{
			"certificate": string(certs.EncodeCertificates(n.Certificate())),
			"usages":      []string{"digital signature", "server auth", "client auth"}, "expiry": n.Policy.Life.String(),
		}})
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost && strings.HasPrefix(r.URL.Path, cfsslPrefix) {
			cfsslProblem(w, http.StatusMethodNotAllowed, cfsslBadRequest, "use POST for this request")
			return
		}
		cfsslProblem(w, http.StatusNotFound, cfsslBadRequest, "this CA serves "+cfsslPrefix+"sign and "+cfsslPrefix+"info")
	})
	return mux
}

// signFor answers a manager of a swarm: with the certificate of a node of the same swarm, or with that of its next root, if it may move away.
func (a *API) signFor(ctx context.Context, name string, who policy.Principal, shown pkix.Name, ok bool, r *cfsslRequest) (*x509.Certificate, error) {
	manager := ok && len(shown.OrganizationalUnit) == 1 && shown.OrganizationalUnit[0] == swarmManager && len(shown.Organization) == 1
	if r.Profile == swarmRootProfile && manager {
		if err := r.root(); err != nil {
			return nil, err
		}
		return a.o.Authority.Swarms.CertifySwarm(ctx, who, name, shown.Organization[0], []byte(r.CSR))
	}
	role, cluster, err := r.node()
	if err != nil {
		return nil, err
	}
	if !manager || shown.Organization[0] != cluster {
		a.o.Core.RecordRefusal(who, "certificate issue", pkitypes.ErrNotManager)
		return nil, pkitypes.ErrNotManager.WithHint("the request is for swarm %q; the certificate shown is for %q as %q", cluster, shown.Organization, shown.OrganizationalUnit)
	}
	life := time.Duration(0)
	if !r.NotAfter.IsZero() {
		life = r.NotAfter.Sub(a.o.Now())
	}
	signed, err := a.o.Authority.Swarms.EnrolNode(ctx, who, cluster, authority.SignRequest{
		Authority: name, CSR: []byte(r.CSR), Hosts: r.Hosts, Life: life,
		Subject: certs.DN{{Name: "organizationName", Value: cluster}, {Name: "organizationalUnitName", Value: role}, {Name: "commonName", Value: r.Subject.CN}},
	})
	if err != nil {
		return nil, err
	}
	return signed.Chain[0], nil
}

// root checks a request for the certificate of a swarm's next root. Name and key are in the signing request.
func (r *cfsslRequest) root() error {
	if len(r.Hosts) > 0 || r.CRL != "" || r.Precert || r.Label != "" || asks(r.Serial) || !r.NotBefore.IsZero() || !r.NotAfter.IsZero() {
		return pkitypes.ErrBadRequest.WithHint("hosts, crl_override, ReturnPrecert, label, serial and dates cannot be chosen for a swarm's root")
	}
	return nil
}

// asks reports whether a request has a value for a field.
func asks(raw json.RawMessage) bool {
	return len(raw) > 0 && string(raw) != "null" && string(raw) != "[]"
}

// node returns the role of the node that the request is for, and its swarm.
func (r *cfsslRequest) node() (role, cluster string, err error) {
	bad := func(format string, args ...any) (string, string, error) {
		return "", "", pkitypes.ErrBadRequest.WithHint(format, args...)
	}
	switch {
	case r.Profile == swarmRootProfile || asks(r.Extensions):
		return bad("this authority certifies nodes, and the next root of a swarm that moves away for one of its managers")
	case r.Profile != "" && r.Profile != swarmProfile:
		return bad("the profile %q is unknown here; leave it out", r.Profile)
	case r.CRL != "" || r.Precert || r.Label != "" || asks(r.Serial) || !r.NotBefore.IsZero():
		return bad("crl_override, ReturnPrecert, label, serial and NotBefore cannot be chosen in a request")
	case r.Subject == nil || len(r.Subject.Names) != 1 || r.Subject.CN == "":
		return bad("a swarm's request has one subject: node id, cluster id and role")
	}
	n := r.Subject.Names[0]
	if n.C != "" || n.ST != "" || n.L != "" || n.SerialNumber != "" || r.Subject.SerialNumber != "" || n.O == "" {
		return bad("a swarm's subject has CN, O and OU and nothing else")
	}
	if !authority.IsSwarmID(r.Subject.CN) { // it becomes a host name: a manager must not get a certificate for another host's name
		return bad("%q is not the id of a swarm node, which has 25 digits and lower-case letters", r.Subject.CN)
	}
	want := map[string]bool{n.OU: true, r.Subject.CN: true}
	switch n.OU {
	case swarmWorker:
	case swarmManager:
		want["swarm-ca"] = true
	default:
		return bad("OU is %q; a node is %s or %s", n.OU, swarmManager, swarmWorker)
	}
	if len(r.Hosts) != len(want) {
		return bad("the hosts of this node's certificate are its role and its id")
	}
	for _, h := range r.Hosts {
		if !want[h] {
			return bad("the host %q is neither this node's role nor its id", h)
		}
		delete(want, h)
	}
	return n.OU, n.O, nil
}

// cfsslFault answers with err. A swarm treats success:false with status 200 as final, and retries after all other errors.
func cfsslFault(w http.ResponseWriter, err error) {
	f := fault.From(err)
	text := cfsslText(f)
	switch f.Kind {
	case fault.Unavailable, fault.Exhausted, fault.Internal, fault.Corrupt:
		cfsslProblem(w, http.StatusServiceUnavailable, cfsslInternal, text)
	case fault.Denied, fault.Unauthenticated, fault.Invalid, fault.Conflict, fault.NotFound, fault.OutOfRange, fault.Unsupported:
		cfsslProblem(w, http.StatusOK, cfsslNotAllowed, text)
	default:
		cfsslProblem(w, http.StatusServiceUnavailable, cfsslInternal, text)
	}
}

func cfsslText(f *fault.Error) string {
	if f.Hint == "" {
		return f.Reason
	}
	return f.Reason + ": " + f.Hint
}

func cfsslProblem(w http.ResponseWriter, status, code int, text string) {
	cfsslWrite(w, status, cfsslAnswer{Errors: []cfsslMessage{{code, text}}})
}

func cfsslWrite(w http.ResponseWriter, status int, answer cfsslAnswer) {
	if answer.Errors == nil {
		answer.Errors = []cfsslMessage{}
	}
	if answer.Messages == nil {
		answer.Messages = []cfsslMessage{}
	}
	data, err := json.Marshal(answer)
	if err != nil { // strings and plain fields always marshal
		data, status = []byte(`{"success":false,"result":null,"errors":[],"messages":[]}`), http.StatusInternalServerError
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	w.Write(append(data, '\n'))
}
