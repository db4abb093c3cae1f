package inprocess

import (
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Request sends an HTTP request on a new connection, and returns the response.
func (m *Member) Request(conf *tls.Config, method, url, body string) (status int, data []byte) {
	m.T.Helper()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: testkit.Patience}
	req, err := http.NewRequestWithContext(m.T.Context(), method, url, strings.NewReader(body))
	testkit.Check(m.T, err)
	resp, err := c.Do(req)
	testkit.Check(m.T, err)
	defer resp.Body.Close()
	data, err = io.ReadAll(resp.Body)
	testkit.Check(m.T, err)
	return resp.StatusCode, data
}

// AdminURL returns the URL of a path of the admin API.
func (m *Member) AdminURL(path string) string {
	return m.Config.Listen.Client[0].String() + "/holdfast/v1/" + path
}

// AdminAnswer sends an admin request with the member's client context, and returns the response.
func (m *Member) AdminAnswer(method, path, body string) (status int, data []byte) {
	m.T.Helper()
	var conf *tls.Config
	if m.Config.Listen.Client[0].Scheme == "https" {
		conf = m.ClientTLS()
	}
	return m.Request(conf, method, m.AdminURL(path), body)
}

// Admin is like AdminAnswer, but decodes a successful response, unless into is nil.
func (m *Member) Admin(method, path, body string, into any) int {
	m.T.Helper()
	status, data := m.AdminAnswer(method, path, body)
	if into != nil && status == http.StatusOK {
		testkit.Check(m.T, json.Unmarshal(data, into))
	}
	return status
}

// JSON returns the encoding of v.
func JSON(t testing.TB, v any) string {
	t.Helper()
	text, err := json.Marshal(v)
	testkit.Check(t, err)
	return string(text)
}
