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

// Docker Swarm uses the cfssl protocol for an external CA. The swarm's leader sends the CSR of a
// joining node and authenticates with its own node certificate. The node certificate was issued by
// this CA, and its subject identifies the manager role and the swarm.
const (
	cfsslPrefix  = "/api/v1/cfssl/"
	swarmProfile = "swarm-node"
	swarmManager = "swarm-manager"
	swarmWorker  = "swarm-worker"

	swarmRootProfile = "CA" // the profile that a swarm requests for its next root
)

// cfssl error codes.
const (
	cfsslBadRequest = 1000
	cfsslNotAllowed = 5200
	cfsslInternal   = 1100
)

// cfsslRequest is the body of a sign request. Unknown fields are ignored, because newer Docker
// engines add fields. A request that sets a known but unsupported field is rejected.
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

// cfsslAnswer is the envelope of every cfssl response.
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

// CFSSLHandler serves one named CA to a Docker swarm that uses it as an external CA:
//
//	POST /api/v1/cfssl/sign   for managers of the swarm
//	POST /api/v1/cfssl/info   the CA certificate
//
// subject returns the subject of the client certificate. The listener must require a client
// certificate issued by this CA, or by the CA of a swarm that is migrating to it.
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
			a.o.Log.Warn("rejected a cfssl signing request from a swarm", "authority", name, "by", who.String(), "remote-addr", r.RemoteAddr, "error", err)
			cfsslFault(w, err)
			return
		}
		cfsslWrite(w, http.StatusOK, cfsslAnswer{Success: true, Result: map[string]string{
			"certificate": string(certs.EncodeCertificates(signed)), // omit the CA certificate, which nodes already have as the swarm's root
		}})
	})
	mux.HandleFunc("POST "+cfsslPrefix+"info", func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, http.MaxBytesReader(w, r.Body, admintypes.MaxBody)) // label and profile are ignored: there is only one CA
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

// signFor issues a certificate requested by a swarm manager. The certificate is either for a node
// of the same swarm or, if the swarm is allowed to migrate away, for its next root.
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
		return nil, pkitypes.ErrNotManager.WithHint("the request is for swarm %q, but the client certificate is for swarm %q with role %q", cluster, shown.Organization, shown.OrganizationalUnit)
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

// root validates a request to certify a swarm's next root. The subject and key come from the CSR.
func (r *cfsslRequest) root() error {
	if len(r.Hosts) > 0 || r.CRL != "" || r.Precert || r.Label != "" || hasValue(r.Serial) || !r.NotBefore.IsZero() || !r.NotAfter.IsZero() {
		return pkitypes.ErrBadRequest.WithHint("hosts, crl_override, ReturnPrecert, label, serial and validity dates cannot be set for a swarm's root")
	}
	return nil
}

// hasValue reports whether a request field has a non-empty value.
func hasValue(raw json.RawMessage) bool {
	return len(raw) > 0 && string(raw) != "null" && string(raw) != "[]"
}

// node validates a request for a node certificate and returns the node's role and swarm ID.
func (r *cfsslRequest) node() (role, cluster string, err error) {
	bad := func(format string, args ...any) (string, string, error) {
		return "", "", pkitypes.ErrBadRequest.WithHint(format, args...)
	}
	switch {
	case r.Profile == swarmRootProfile || hasValue(r.Extensions):
		return bad("this CA signs only node certificates and, at a manager's request, the new root of a swarm that is migrating to another CA")
	case r.Profile != "" && r.Profile != swarmProfile:
		return bad("unknown profile %q; omit the profile", r.Profile)
	case r.CRL != "" || r.Precert || r.Label != "" || hasValue(r.Serial) || !r.NotBefore.IsZero():
		return bad("crl_override, ReturnPrecert, label, serial and NotBefore cannot be set in a request")
	case r.Subject == nil || len(r.Subject.Names) != 1 || r.Subject.CN == "":
		return bad("a swarm request must have one subject, with the node ID, cluster ID and role")
	}
	n := r.Subject.Names[0]
	if n.C != "" || n.ST != "" || n.L != "" || n.SerialNumber != "" || r.Subject.SerialNumber != "" || n.O == "" {
		return bad("a swarm subject must contain only CN, O and OU")
	}
	if !authority.IsSwarmID(r.Subject.CN) { // the CN becomes a host name, and a manager must not obtain a certificate for another host
		return bad("%q is not a swarm node ID: expected 25 digits and lowercase letters", r.Subject.CN)
	}
	want := map[string]bool{n.OU: true, r.Subject.CN: true}
	switch n.OU {
	case swarmWorker:
	case swarmManager:
		want["swarm-ca"] = true
	default:
		return bad("OU is %q, but must be %s or %s", n.OU, swarmManager, swarmWorker)
	}
	if len(r.Hosts) != len(want) {
		return bad("the hosts of a node certificate must be the node's role and ID")
	}
	for _, h := range r.Hosts {
		if !want[h] {
			return bad("the host %q is neither this node's role nor its ID", h)
		}
		delete(want, h)
	}
	return n.OU, n.O, nil
}

// cfsslFault writes err as a cfssl error response. A swarm treats success:false with status 200 as
// final, and retries after all other errors.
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
	if err != nil { // marshaling strings and plain fields cannot fail
		data, status = []byte(`{"success":false,"result":null,"errors":[],"messages":[]}`), http.StatusInternalServerError
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	w.Write(append(data, '\n'))
}
