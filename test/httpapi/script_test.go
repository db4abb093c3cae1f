package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files and generated pages instead of comparing them")

// step is one line of a script.
type step struct {
	method, path, body string
	options            map[string][]string
}

func parseStep(line string) step {
	parts := strings.Split(line, " | ")
	request := append(strings.SplitN(parts[0], " ", 3), "")
	s := step{method: request[0], path: request[1], body: request[2], options: map[string][]string{}}
	for _, option := range parts[1:] {
		words := strings.Fields(option)
		s.options[words[0]] = append(s.options[words[0]], words[1:]...)
	}
	return s
}

func readScript(t *testing.T, name string) (steps []step) {
	text, err := os.ReadFile(filepath.Join("testdata", name+".txt"))
	testkit.Check(t, err)
	for line := range strings.SplitSeq(string(text), "\n") {
		if line != "" && line[0] != '#' {
			steps = append(steps, parseStep(line))
		}
	}
	return steps
}

func (s step) String() string {
	return strings.Join(strings.Fields(fmt.Sprint(s.method, " ", s.path, " ", s.body, " ", strings.Join(s.options["header"], ": "))), " ")
}

func (s step) absolutePath() string {
	if s.path[0] == '/' {
		return s.path
	}
	return "/holdfast/v1/" + s.path
}

// caller is a listener and the credentials that a client presents to it.
type caller struct {
	name, url, token string
	transport        *http.Transport
}

func overTCP(name, url string, conf *tls.Config, token string) caller {
	return caller{name, url, token, &http.Transport{TLSClientConfig: conf}}
}

func overSocket(name, path string) caller {
	return caller{name, "http://localhost", "", &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}}
}

// response has the status 0 if the server refused or closed the connection.
type response struct {
	status int
	header http.Header
	body   []byte
}

// recorder sends requests and collects their normalized responses.
type recorder struct {
	t      *testing.T
	vars   map[string]string // a variable NAME@CALLER overrides NAME for that caller
	table  *table            // only to check the responses against the OpenAPI document
	probed map[string]bool

	requests  []string // in the order of sending
	responses map[string]string
}

func (r *recorder) expand(text string, c caller) string {
	return os.Expand(text, func(name string) string {
		return cmp.Or(r.vars[name+"@"+c.name], r.vars[name], "null") // "null" is valid JSON and valid base64
	})
}

func (r *recorder) send(s step, c caller) response {
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Minute)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, s.method, c.url+r.expand(s.absolutePath(), c), strings.NewReader(r.expand(s.body, c)))
	testkit.Check(r.t, err)
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	for header := range slices.Chunk(s.options["header"], 2) {
		request.Header.Set(header[0], r.expand(header[1], c))
	}
	answer, err := c.transport.RoundTrip(request)
	if err != nil {
		testkit.Check(r.t, ctx.Err())
		return response{}
	}
	defer answer.Body.Close()
	var body io.Reader = answer.Body
	if answer.StatusCode == http.StatusOK && strings.HasPrefix(s.path, "follow?") { // this stream never ends
		body = io.LimitReader(body, 1)
	}
	got := response{status: answer.StatusCode, header: answer.Header}
	got.body, err = io.ReadAll(body)
	testkit.Check(r.t, err)
	if err := r.table.checkResponse(s, got); err != nil {
		r.t.Errorf("%s as %s differs from the OpenAPI document: %v", s, c.name, err)
	}
	for save := range slices.Chunk(s.options["save"], 2) {
		if value := got.field(save[1]); got.status == http.StatusOK && value != "" {
			r.vars[save[0]], r.vars[save[0]+"@"+c.name] = value, value
		}
	}
	return got
}

// field returns a header, or a field as JSON without the quotes of a string.
func (r response) field(name string) string {
	var fields map[string]json.RawMessage
	if json.Unmarshal(r.body, &fields) != nil {
		return r.header.Get(name)
	}
	if lines := strings.Split(string(fields["checkpoint"]), `\n`); name == "size" && len(lines) > 1 {
		return lines[1] // the certificate log reports its size only in the checkpoint
	}
	if _, nested, ok := strings.Cut(string(r.body), `"`+name+`":"`); ok && fields[name] == nil {
		value, _, _ := strings.Cut(nested, `"`)
		return value
	}
	return strings.Trim(string(fields[name]), `"`)
}

// run records a script. The first caller must have the most permissions, and the last the fewest.
func (r *recorder) run(script string, callers ...caller) {
	for _, s := range readScript(r.t, script) {
		r.await(s, callers[0])
		if _, once := s.options["once"]; once {
			r.record(s, callers[0])
			continue
		}
		r.record(s, callers...)
		path, _, _ := strings.Cut(s.path, "?")
		if s.method == "POST" && !r.probed["POST "+path] {
			r.probed["POST "+path], s.body = true, `{"unknown":1}`
			r.record(s, slices.Compact([]caller{callers[0], callers[len(callers)-1]})...)
		}
		if !r.probed[path] {
			r.probed[path] = true
			r.record(step{method: "DELETE", path: path}, callers[0])
		}
	}
}

func (r *recorder) await(s step, c caller) {
	for _, want := range s.options["await"] {
		testkit.Eventually(r.t, fmt.Sprint(s, " returns ", want), func() error {
			if got := r.send(s, c); got.status == http.StatusOK && !bytes.Contains(got.body, []byte(want)) {
				return fmt.Errorf("got %s", got.body)
			}
			return nil
		})
	}
}

// record sends a request as each caller, and writes one line for each distinct response.
func (r *recorder) record(s step, callers ...caller) {
	var texts []string
	names := map[string][]string{}
	for _, c := range callers {
		if slices.Contains(s.options["skip"], c.name) {
			continue
		}
		text := r.send(s, c).normalize(c.name, s.options["omit"])
		if names[text] = append(names[text], c.name); len(names[text]) == 1 {
			texts = append(texts, text)
		}
	}
	name := s.String()
	for r.responses[name] != "" {
		name += " (again)"
	}
	r.requests = append(r.requests, name)
	for _, text := range texts {
		r.responses[name] += fmt.Sprintf("\t%s: %s\n", strings.Join(names[text], " "), text)
	}
}

// String returns the recording as paragraphs, each with the requests that had the same responses.
func (r *recorder) String() string {
	var paragraphs []string
	requests := map[string]string{}
	for _, name := range r.requests {
		if requests[r.responses[name]] == "" {
			paragraphs = append(paragraphs, r.responses[name])
		}
		requests[r.responses[name]] += name + "\n"
	}
	for i, responses := range paragraphs {
		paragraphs[i] = requests[responses] + responses
	}
	return strings.Join(paragraphs, "\n")
}

// readGolden returns the requests of a golden file, and the responses to each.
func readGolden(t *testing.T, path string) (order []string, golden map[string]string) {
	text, err := os.ReadFile(path)
	testkit.Check(t, err)
	golden = map[string]string{}
	for paragraph := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
		requests, responses, _ := strings.Cut(paragraph, "\n\t")
		for name := range strings.SplitSeq(requests, "\n") {
			order = append(order, name)
			golden[name] = "\t" + responses + "\n"
		}
	}
	return order, golden
}

// compare checks the recording against a golden file, and starts a new recording.
func (r *recorder) compare(name string) {
	path := filepath.Join("testdata", name+".golden")
	if *rewrite {
		testkit.Check(r.t, os.WriteFile(path, []byte(r.String()), 0o644))
	}
	_, golden := readGolden(r.t, path)
	for _, name := range r.requests {
		if got, want := r.responses[name], golden[name]; got != want {
			r.t.Errorf("%s: %s\ngot:\n%swant:\n%s", path, name, got, want)
		}
	}
	if !maps.Equal(r.responses, golden) {
		r.t.Errorf("%s differs; if the change is intended, run `make record-api`", path)
	}
	r.requests = nil
	clear(r.responses)
	clear(r.probed)
}
