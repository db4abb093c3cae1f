package bootstrap

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

// maxV2Response limits the header and the body of a response. A registration has about 200 bytes.
const maxV2Response = 1 << 20

// Error codes of etcd's v2 API.
const (
	v2KeyNotFound = 100
	v2KeyExists   = 105
)

var (
	errDiscoveryURL = fault.New(fault.Invalid, "the discovery URL or its proxy is invalid")
	errV2Response   = fault.New(fault.Invalid, "the discovery URL returned an unexpected response")
	errV2Untrusted  = fault.New(fault.Denied, "the certificate of the discovery service is not trusted")
)

// v2Registry is a registry in a directory of etcd's v2 API. It uses the transport without an
// http.Client, which would follow redirects and put the URL's token into errors.
type v2Registry struct {
	transport      *http.Transport
	base           *url.URL
	user, password string
	timeout        time.Duration
}

func (e *etcdDiscovery) openV2(d config.Discovery) (_ registry, err error) {
	r := &v2Registry{transport: &http.Transport{DialContext: wait.Dial, DisableKeepAlives: true, MaxResponseHeaderBytes: maxV2Response}, timeout: d.RequestTimeout}
	r.user, r.password = discoveryLogin(d)
	if r.base = httpURL(d.URL); r.base == nil {
		return nil, errDiscoveryURL.WithHint("set --discovery (ETCD_DISCOVERY) to a URL such as https://HOST:2379/v2/keys/discovery/TOKEN, or remove it")
	}
	if r.base.User != nil { // the IDs derive from the URL, so they would depend on the password
		return nil, errDiscoveryURL.WithHint("move the user name and password from the URL to --discovery-user")
	}
	if d.Proxy != "" {
		if !strings.Contains(d.Proxy, "://") {
			d.Proxy = "http://" + d.Proxy
		}
		proxy := httpURL(d.Proxy)
		if proxy == nil {
			return nil, errDiscoveryURL.WithHint("set --discovery-proxy to a URL such as http://HOST:3128, or remove it")
		}
		r.transport.Proxy = http.ProxyURL(proxy)
	}
	e.warnIfInsecure(d, r.base.Scheme == "https")
	if r.base.Scheme == "https" {
		r.transport.TLSClientConfig, err = authn.OutboundConfig(discoveryTLS(d), e.env)
	}
	return r, err
}

// httpURL returns nil unless text is an HTTP or HTTPS URL.
func httpURL(text string) *url.URL {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return nil
	}
	return u
}

func (r *v2Registry) size(ctx context.Context) (string, error) {
	resp, err := r.call(ctx, http.MethodGet, "_config/size", nil, nil, v2KeyNotFound)
	switch {
	case err != nil:
		return "", err
	case resp.Node == nil:
		return "", errNoSize.WithHint("check the discovery URL. For a new cluster, first set the number of initial members: curl -X PUT URL/_config/size -d value=3")
	}
	return resp.Node.Value, nil
}

func (r *v2Registry) list(ctx context.Context) (entries []registration, index int64, err error) {
	resp, err := r.call(ctx, http.MethodGet, "", nil, nil, v2KeyNotFound)
	if err != nil || resp.Node == nil {
		return nil, 0, err
	}
	for _, n := range resp.Node.Nodes {
		if id := path.Base(n.Key); id != "_config" {
			entries = append(entries, registration{id, n.Value, n.CreatedIndex})
		}
	}
	return entries, resp.index, nil
}

func (r *v2Registry) create(ctx context.Context, id, value string) error {
	resp, err := r.call(ctx, http.MethodPut, id, url.Values{"prevExist": {"false"}}, url.Values{"value": {value}}, v2KeyExists)
	if err == nil && resp.Node == nil {
		return errDuplicateSelf
	}
	return err
}

func (r *v2Registry) watch(ctx context.Context, index int64) {
	query := url.Values{"wait": {"true"}, "recursive": {"true"}, "waitIndex": {strconv.FormatInt(index+1, 10)}}
	if resp, err := r.send(ctx, http.MethodGet, "", query, nil); err == nil {
		defer resp.Body.Close()
		resp.Body.Read(make([]byte, 1)) // the header arrives at once, and the body with the change
	}
}

func (r *v2Registry) close() { r.transport.CloseIdleConnections() }

// call sends a request for a key below the URL. The response has no node if the service returned
// the error code expected.
func (r *v2Registry) call(ctx context.Context, method, key string, query, form url.Values, expected int) (*v2Response, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	resp, err := r.send(ctx, method, key, query, form)
	var untrusted *tls.CertificateVerificationError
	switch {
	case errors.As(err, &untrusted):
		return nil, errV2Untrusted.WithHint("%v. Check the URL's host name, or pass the service's CA with --discovery-cacert", untrusted.Err)
	case err != nil:
		return nil, errServiceDown.WithHint("%v", err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxV2Response+1))
	if err != nil {
		return nil, errServiceDown.WithHint("%v", err)
	}
	return decodeV2(resp.StatusCode, resp.Header.Get("X-Etcd-Index"), body, expected)
}

func (r *v2Registry) send(ctx context.Context, method, key string, query, form url.Values) (*http.Response, error) {
	u := url.URL{Scheme: r.base.Scheme, Host: r.base.Host, Path: path.Join("/", r.base.Path, key), RawQuery: r.base.RawQuery}
	if u.RawQuery != "" && query != nil {
		u.RawQuery += "&"
	}
	u.RawQuery += query.Encode()
	q, err := http.NewRequestWithContext(ctx, method, u.String(), strings.NewReader(form.Encode()))
	if err != nil {
		return nil, errDiscoveryURL // err contains the token
	}
	if form != nil {
		q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if r.user != "" {
		q.SetBasicAuth(r.user, r.password)
	}
	return r.transport.RoundTrip(q)
}

// v2Response is a response of etcd's v2 API.
type v2Response struct {
	ErrorCode int `json:"errorCode"`
	Node      *struct {
		Value string `json:"value"`
		Nodes []struct {
			Key          string `json:"key"`
			Value        string `json:"value"`
			CreatedIndex int64  `json:"createdIndex"`
		} `json:"nodes"`
	} `json:"node"`

	index int64
}

// decodeV2 returns a response with a node, or without a node if its error code is expected. Errors
// never quote the body, because the service repeats the token in it.
func decodeV2(status int, index string, body []byte, expected int) (*v2Response, error) {
	switch {
	case status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout:
		return nil, errServiceDown.WithHint("HTTP status %d", status)
	case status >= 300 && status < 400:
		return nil, errV2Response.WithHint("the service sent a redirect, which is never followed. Set --discovery to the final URL on all members")
	case status == http.StatusUnauthorized || status == http.StatusForbidden || status == http.StatusProxyAuthRequired:
		return nil, errV2Response.WithHint("access was denied with HTTP status %d. Check the URL, --discovery-user and --discovery-proxy", status)
	case len(body) > maxV2Response:
		return nil, errV2Response.WithHint("the response is larger than 1 MiB. Check that the URL ends with the token")
	}
	var r v2Response
	if err := json.Unmarshal(body, &r); err == nil {
		switch {
		case status >= 400 && r.ErrorCode == expected:
			return &v2Response{}, nil
		case status < 300 && r.ErrorCode == 0 && r.Node != nil:
			r.index, _ = strconv.ParseInt(index, 10, 64) // without an index, the watch returns early
			return &r, nil
		}
	}
	return nil, errV2Response.WithHint("the response has HTTP status %d and etcd error code %d. Check the URL, and that the service runs etcd's v2 API (etcd 3.4 or 3.5 with --enable-v2)", status, r.ErrorCode)
}
