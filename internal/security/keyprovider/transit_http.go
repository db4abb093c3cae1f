package keyprovider

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	maxVaultResponse = 64 << 10
	maxToken         = 16 << 10
	maxRedirects     = 2
	renewalTimeout   = 2 * time.Minute

	hintVaultAddress = "check that the location's URL leads to Vault or OpenBao"
	hintToken        = "store a token in a regular file that the user of Holdfast can read, and specify the option token-file"
)

// vaultServer is a client of the HTTP API of Vault or OpenBao. It reads the token and the TLS files
// for every request, so that they can be replaced while a member is running.
type vaultServer struct {
	base      url.URL // scheme and host
	socket    string  // replaces the host if it is set
	namespace string
	tokenFile string
	tls       authn.Outbound

	mu       sync.Mutex        // a leaf lock
	renewed  [sha256.Size]byte // digest of the token to which renewAt applies
	renewAt  time.Time
	renewing bool
	lease    tokenLease // the result of the latest renewal
}

// vaultResponse contains the fields of all responses that this package reads.
type vaultResponse struct {
	status   int
	Errors   []string `json:"errors"`
	Warnings []string `json:"warnings"`
	Data     struct {
		Ciphertext string `json:"ciphertext"`
		Plaintext  []byte `json:"plaintext"`
		TTL        int64  `json:"ttl"`
		MaxTTL     int64  `json:"explicit_max_ttl"`
		Period     int64  `json:"period"`
		Path       string `json:"path"`
	} `json:"data"`
	Auth struct {
		LeaseDuration int64 `json:"lease_duration"`
	} `json:"auth"`
	StorageType string `json:"storage_type"`
}

func (r vaultResponse) message() string {
	return cmp.Or(strings.Join(r.Errors, "; "), http.StatusText(r.status))
}

func (r vaultResponse) missingKey() bool {
	return r.status == http.StatusBadRequest && strings.Contains(r.message(), "encryption key not found")
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || strings.EqualFold(host, "localhost")
}

// token returns the token. It is optional for a local agent, which can add its own token.
func (s *vaultServer) token() (string, error) {
	token := userfile.Trim(cmp.Or(os.Getenv("BAO_TOKEN"), os.Getenv("VAULT_TOKEN")))
	if s.tokenFile != "" {
		// A pipe could be read only once, and could block forever.
		if info, err := os.Stat(s.tokenFile); err == nil && !info.Mode().IsRegular() {
			return "", unavailable(hintToken, "cannot read the token: %s is not a regular file", s.tokenFile)
		}
		var err error
		if token, err = userfile.ReadSecret(s.tokenFile); err != nil {
			return "", unavailable(hintToken, "cannot read the token: %v", err)
		}
	}
	switch {
	case token == "" && s.tokenFile != "":
		return "", unavailable(hintToken, "cannot read the token: %s is empty", s.tokenFile)
	case token == "" && !isLoopback(s.base.Hostname()):
		return "", unavailable(hintToken, "no token is configured")
	case len(token) > maxToken || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", unavailable("supply only the token, on one line", "the token is malformed")
	}
	return token, nil
}

// post sends an authenticated request. It first renews the token if a renewal is due.
func (s *vaultServer) post(ctx context.Context, path string, body map[string]string) (vaultResponse, error) {
	token, err := s.token()
	if err != nil {
		return vaultResponse{}, err
	}
	header := http.Header{}
	if s.namespace != "" {
		header.Set("X-Vault-Namespace", s.namespace)
	}
	if token != "" {
		header.Set("X-Vault-Token", token)
		s.renew(ctx, token, header)
	}
	text, err := json.Marshal(body)
	if err != nil {
		return vaultResponse{}, err
	}
	r, err := s.send(ctx, http.MethodPost, path, header, text)
	if token != "" {
		for i := range r.Errors { // A proxy might quote the request.
			r.Errors[i] = strings.ReplaceAll(r.Errors[i], token, "[token]")
		}
	}
	return r, err
}

func (s *vaultServer) transport() (*http.Transport, error) {
	t := &http.Transport{DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: maxVaultResponse}
	switch {
	case s.socket != "":
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", s.socket)
		}
	case s.base.Scheme == "http": // The name localhost could resolve to another host.
		t.DialContext = (&net.Dialer{Control: func(_, address string, _ syscall.RawConn) error {
			if host, _, _ := net.SplitHostPort(address); !isLoopback(host) {
				return errors.New("plain HTTP is allowed only to a loopback address")
			}
			return nil
		}}).DialContext
	default:
		o := s.tls
		o.CAFile = cmp.Or(o.CAFile, os.Getenv("BAO_CACERT"), os.Getenv("VAULT_CACERT"))
		var err error
		if t.TLSClientConfig, err = authn.OutboundConfig(o, authn.Env{Now: time.Now}); err != nil {
			return nil, unavailable("check the files that ca-file, cert-file and key-file name", "cannot load the TLS files: %v", err)
		}
		t.Proxy, t.DialContext, t.TLSHandshakeTimeout = http.ProxyFromEnvironment, wait.Dial, maxTimeout
	}
	return t, nil
}

// send sends a request for /v1/path. It returns an error only if it receives no usable response.
func (s *vaultServer) send(ctx context.Context, method, path string, header http.Header, body []byte) (vaultResponse, error) {
	transport, err := s.transport()
	if err != nil {
		return vaultResponse{}, err
	}
	defer transport.CloseIdleConnections()
	target := s.base
	target.Path = "/v1/" + path
	for redirects := 0; ; redirects++ {
		request, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(body))
		if err != nil {
			return vaultResponse{}, unavailable(hintVaultAddress, "cannot build the request: %v", err)
		}
		request.Header = header.Clone()
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("X-Vault-Request", "true") // An agent can require this header.
		response, err := transport.RoundTrip(request)
		if errors.As(err, new(*tls.CertificateVerificationError)) {
			return vaultResponse{}, unavailable("set the option ca-file to the server's CA, and use a host name that its certificate contains", "cannot verify the server: %v", err)
		} else if err != nil {
			return vaultResponse{}, unavailable("start the server, and check its address, the network and whether it requires a client certificate", "cannot reach the server: %v", err)
		}
		if response.StatusCode/100 != 3 {
			defer response.Body.Close()
			return readVaultResponse(response.StatusCode, response.Body)
		}
		response.Body.Close()
		next, err := s.parseRedirect(response.StatusCode, response.Header.Get("Location"), target.Path)
		if err == nil && redirects == maxRedirects {
			err = errors.New("there are too many redirects")
		}
		if err != nil {
			return vaultResponse{}, unavailable("set api_addr on every server to its https address, or use the address of the active server", "refused to follow a redirect: %v", err)
		}
		target.Host = next
	}
}

// parseRedirect returns the host of the active server to which a standby redirects. A redirect may
// change nothing else, because the next request contains the token and possibly a key.
func (s *vaultServer) parseRedirect(status int, location, path string) (host string, err error) {
	u, err := url.Parse(location)
	switch {
	case status != http.StatusTemporaryRedirect:
		return "", fmt.Errorf("its HTTP status is %d", status)
	case s.socket != "":
		return "", errors.New("it comes from a Unix socket")
	case err != nil || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Path != path:
		return "", errors.New("it does not lead to the same path on another server")
	case u.Scheme != s.base.Scheme || u.Scheme == "http" && !isLoopback(u.Hostname()):
		return "", fmt.Errorf("it leads to %s://%s", u.Scheme, u.Host)
	}
	return u.Host, nil
}

func readVaultResponse(status int, body io.Reader) (vaultResponse, error) {
	text, err := io.ReadAll(io.LimitReader(body, maxVaultResponse+1))
	defer clear(text)
	if err != nil {
		return vaultResponse{}, unavailable("check the server's health and the network", "cannot read the response: %v", err)
	}
	if len(text) > maxVaultResponse {
		return vaultResponse{}, unavailable(hintVaultAddress, "the response is larger than %d bytes", maxVaultResponse)
	}
	r := vaultResponse{status: status}
	if json.Unmarshal(text, &r) == nil {
		return r, nil
	}
	// Vault always responds with JSON. A proxy's error page must not be mistaken for a refusal to
	// decrypt, and is not quoted.
	if status == http.StatusOK || status == http.StatusBadRequest {
		return vaultResponse{}, unavailable(hintVaultAddress+", with the right scheme", "the response with HTTP status %d is not valid JSON", status)
	}
	return vaultResponse{status: status}, nil
}
