package clustertest

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const requestTimeout = 30 * time.Second

// TLS returns the configuration of an admin's client for this host, or nil for plaintext. In the
// mode Server, it reads the client context of the host's user, or else of the cluster's Admin.
func (h *Host) TLS() (*tls.Config, error) {
	switch {
	case h.plaintext():
		return nil, nil
	case h.ClientTLS != nil:
		return h.ClientTLS.Clone(), nil
	case h.c.Mode == Etcd:
		return h.c.ClientCert.ClientTLS(h.c.CA), nil
	}
	file, err := contexts.Load(h.Path("home", ".config"))
	if err != nil {
		return nil, err
	}
	current, err := file.Get("")
	if admin := h.c.Admin; current.CertFile == "" && admin != nil && admin != h {
		return admin.TLS()
	}
	if err != nil {
		return nil, err
	}
	conf, err := testca.LoadTLS(current.CAFile, current.CertFile, current.KeyFile)
	if err == nil && h.c.clock != nil {
		conf.Time = h.c.clock.Now
	}
	return conf, err
}

// webClient keeps the connections to a host. It is closed after an error, so that the next request
// uses the current certificates.
type webClient struct{ atomic.Pointer[http.Client] }

func (w *webClient) close() {
	if client := w.Swap(nil); client != nil {
		client.CloseIdleConnections()
	}
}

// Request sends a request, such as "GET /health", as an admin.
func (h *Host) Request(port Port, request, body string) (status int, response string, err error) {
	client := h.web.Load()
	if client == nil {
		conf, err := h.TLS()
		if err != nil {
			return 0, "", err
		}
		client = &http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: conf, IdleConnTimeout: time.Second}}
		h.web.Store(client)
	}
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequest(method, h.URL(port)+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	if token := h.c.Token; token != "" && h.isConsulAgent() {
		r.Header.Set("X-Consul-Token", token)
	} else if token != "" && port == Client {
		r.Header.Set("Authorization", token)
	}
	answer, err := client.Do(r)
	if err != nil {
		h.web.close()
		return 0, "", err
	}
	defer answer.Body.Close()
	data, err := io.ReadAll(answer.Body)
	return answer.StatusCode, string(data), err
}

// ErrNotFound is wrapped by the error of a Call that received status 404.
var ErrNotFound = errors.New("not found")

var errNotImplemented = errors.New("status 501")

// Call is like Request, but requires status 200. It sends in as JSON unless in is nil or a string,
// and decodes the response into out unless out is nil.
func (h *Host) Call(port Port, request string, in, out any) error {
	body, isText := in.(string)
	if !isText && in != nil {
		data, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = string(data)
	}
	status, response, err := h.Request(port, request, body)
	switch {
	case err != nil:
	case status == http.StatusNotFound:
		err = ErrNotFound
	case status == http.StatusNotImplemented:
		err = fmt.Errorf("%w: %s", errNotImplemented, response)
	case status != http.StatusOK:
		err = fmt.Errorf("status %d: %s", status, response)
	case out != nil:
		err = json.Unmarshal([]byte(response), out)
	}
	if err != nil {
		return fmt.Errorf("%s on %s: %w", request, h, err)
	}
	return nil
}

// Put writes a key through a running member, with the API of the cluster's mode. It does not retry.
func (c *Cluster) Put(key, value string) {
	c.t.Helper()
	if c.Mode == Consul {
		testkit.Check(c.t, c.anyMember().Call(ConsulHTTP, "PUT /v1/kv/"+key, value, nil))
		return
	}
	testkit.Check(c.t, c.anyMember().Call(Client, "POST /v3/kv/put", map[string][]byte{"key": []byte(key), "value": []byte(value)}, nil))
}

// Get is the linearizable read that matches Put. It returns "" if the key does not exist.
func (c *Cluster) Get(key string) string {
	c.t.Helper()
	var found struct{ KVs []struct{ Value []byte } }
	if c.Mode != Consul {
		testkit.Check(c.t, c.anyMember().Call(Client, "POST /v3/kv/range", map[string][]byte{"key": []byte(key)}, &found))
	} else if err := c.anyMember().Call(ConsulHTTP, "GET /v1/kv/"+key+"?consistent", nil, &found.KVs); !errors.Is(err, ErrNotFound) {
		testkit.Check(c.t, err)
	}
	if len(found.KVs) == 0 {
		return ""
	}
	return string(found.KVs[0].Value)
}
