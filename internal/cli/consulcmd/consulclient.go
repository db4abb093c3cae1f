package consulcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/consul/consulconf"
	"holdfast.dev/holdfast/internal/server/consulagent"
	"holdfast.dev/holdfast/internal/server/discovery"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
)

// consulClient calls an agent over its HTTP API.
type consulClient struct {
	consulclient.Agent
	caPath, tokenFile string
	opened            bool
	flags             *flag.FlagSet
	target            cmdutil.Target // used only with -context

	anonymous bool     // send no token
	tokenEnv  []string // passes a token from the flags to a child process
}

// clientFlags defines the flags of commands that connect to an agent.
func clientFlags(name string) (*flag.FlagSet, *consulClient) {
	c := &consulClient{caPath: os.Getenv("CONSUL_CAPATH"), Agent: consulclient.Agent{
		Address: os.Getenv("CONSUL_HTTP_ADDR"), CAFile: os.Getenv("CONSUL_CACERT"), CertFile: os.Getenv("CONSUL_CLIENT_CERT"),
		KeyFile: os.Getenv("CONSUL_CLIENT_KEY"), ServerName: os.Getenv("CONSUL_TLS_SERVER_NAME"),
	}}
	// Only a valid Boolean turns the verification off.
	if v, err := strconv.ParseBool(os.Getenv("CONSUL_HTTP_SSL_VERIFY")); err == nil {
		c.SkipVerify = !v
	}
	set := flag.NewFlagSet("consul "+name, flag.ContinueOnError)
	set.StringVar(&c.Address, "http-addr", c.Address, "address of the agent: HOST:PORT, http://…, https://… or unix://PATH")
	set.StringVar(&c.CAFile, "ca-file", c.CAFile, "CA file for verifying the agent's certificate")
	set.StringVar(&c.CertFile, "client-cert", c.CertFile, "client certificate file")
	set.StringVar(&c.KeyFile, "client-key", c.KeyFile, "private key of the client certificate")
	set.StringVar(&c.ServerName, "tls-server-name", c.ServerName, "server name to expect in the agent's certificate")
	set.StringVar(&c.Datacenter, "datacenter", "", "data center to query; Holdfast supports only a single data center")
	set.BoolVar(&c.Stale, "stale", false, "allow any server to respond, not only the leader")
	set.StringVar(&c.caPath, "ca-path", c.caPath, "directory of CA certificates, instead of -ca-file")
	set.StringVar(&c.Token, "token", "", "ACL token (default: CONSUL_HTTP_TOKEN)")
	set.StringVar(&c.tokenFile, "token-file", "", "file that contains the ACL token (default: CONSUL_HTTP_TOKEN_FILE)")
	set.StringVar(&c.Namespace, "namespace", "", "namespace to query; Holdfast supports only \"default\"")
	set.StringVar(&c.Partition, "partition", "", "partition to query; Holdfast supports only \"default\"")
	addContextFlag(set, &c.target)
	c.flags = set
	return set, c
}

// parse parses the flags of a command and checks that the number of arguments is between minArgs
// and maxArgs. A negative maxArgs means no upper limit. usage is the synopsis after "consul".
func parse(set *flag.FlagSet, args []string, std streams, usage string, minArgs, maxArgs int) error {
	set.SetOutput(io.Discard) // the caller prints the error
	set.Usage = func() {}
	err := set.Parse(args)
	switch n := set.NArg(); {
	case errors.Is(err, flag.ErrHelp):
		fmt.Fprintf(std.err, "Usage: holdfast consul %s\n\n", usage)
		set.SetOutput(std.err)
		set.PrintDefaults()
	case err == nil && (n < minArgs || maxArgs >= 0 && n > maxArgs):
		err = fmt.Errorf("wrong number of arguments (%d): holdfast consul %s", n, usage)
	}
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		err = cmdutil.WithHint(err, "holdfast "+set.Name()+" -help")
	}
	return err
}

// open prepares the connection, unless an earlier request has done so.
func (c *consulClient) open() error {
	if c.opened {
		return nil
	}
	if c.given("context") {
		err := c.openContext()
		c.opened = err == nil
		return err
	}

	var err error
	if c.TLS, err = consulclient.RequiresTLS(os.Getenv("CONSUL_HTTP_SSL")); err != nil {
		return err
	}
	if err := c.findToken(); err != nil {
		return err
	}
	if c.CAFile == "" && c.caPath != "" {
		c.CAFile = filepath.Join(c.caPath, "*")
	}
	err = c.Open(c.addHint)
	c.opened = err == nil
	return err
}

// findToken determines the ACL token. Flags take precedence over environment variables. Within each
// source, a token file takes precedence over a literal token, unless the file is empty.
func (c *consulClient) findToken() (err error) {
	if c.anonymous {
		c.Token = ""
		return nil
	}
	fromFlags, filed := c.Token != "" || c.tokenFile != "", ""
	if !fromFlags {
		c.tokenFile = os.Getenv("CONSUL_HTTP_TOKEN_FILE")
	}
	if c.tokenFile != "" {
		if filed, err = userfile.ReadSecret(c.tokenFile); err != nil {
			return fmt.Errorf("failed to load the token file: %w", err)
		}
	}
	c.Token = userfile.Trim(cmp.Or(filed, c.Token, os.Getenv("CONSUL_HTTP_TOKEN")))
	if fromFlags { // the child gets the value, because the file may be a pipe
		c.tokenEnv = []string{"CONSUL_HTTP_TOKEN=" + c.Token, "CONSUL_HTTP_TOKEN_FILE="}
	}
	return nil
}

// api returns the client. It is safe for concurrent use after the first request has completed.
func (c *consulClient) api() consulclient.Client {
	return func(ctx context.Context, r consulclient.Request) (consulclient.Response, error) {
		if err := c.open(); err != nil {
			return consulclient.Response{}, err
		}
		if c.viaMembers() {
			return c.sendToMembers(ctx, r)
		}
		return c.Send(ctx, r)
	}
}

// snapshot sends a request to the snapshot endpoint. The caller must close the response body.
func (c *consulClient) snapshot(method string, body io.Reader) (*http.Response, error) {
	if c.viaMembers() {
		return nil, errNeedsAgent
	}
	if err := c.open(); err != nil {
		return nil, err
	}
	return c.Stream(context.Background(), method, "/v1/snapshot", body)
}

// call sends one request and returns the response body. It encodes body as JSON, unless body is nil
// or a byte slice.
func (c *consulClient) call(method, path string, query url.Values, body any) (_ []byte, err error) {
	data, raw := body.([]byte)
	if !raw && body != nil {
		if data, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	r, err := c.api().Do(context.Background(), method, path, query, data)
	return r.Body, err
}

// write is like call for a conditional write. It returns refused unless the response is true.
func (c *consulClient) write(method, path string, query url.Values, body any, refused string) error {
	data, err := c.call(method, path, query, body)
	if err == nil && strings.TrimSpace(string(data)) != "true" {
		return errors.New(refused)
	}
	return err
}

// callJSON sends one request and decodes the JSON response.
func callJSON[T any](c *consulClient, method, path string, query url.Values, body any) (v T, err error) {
	data, err := c.call(method, path, query, body)
	if err != nil {
		return v, err
	}
	return consulclient.Decode[T](data)
}

// checkReachable returns an error if the agent does not respond. Commands that retry indefinitely
// call checkReachable first. The token does not need the permission to read the agent.
func (c *consulClient) checkReachable(std streams) error {
	path := "/v1/agent/self"
	if c.viaMembers() {
		path = catalogProbe
	}
	_, err := c.call(http.MethodGet, path, nil, nil)
	if consulclient.StatusOf(err) == http.StatusForbidden {
		return nil
	}
	if err != nil {
		return std.failWith("Error querying Consul agent", err)
	}
	return nil
}

// addHint adds a hint to the error of a request.
func (c *consulClient) addHint(err error) error {
	what := fmt.Errorf("querying the agent: %w", err)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return cmdutil.WithHint(what, "no agent is listening at this address: start an agent, or set another address with -http-addr or CONSUL_HTTP_ADDR\n"+
			"to use a `holdfast server` cluster instead, add -context current")
	case errors.Is(err, io.EOF) && strings.HasPrefix(c.Address, "http://"):
		return cmdutil.WithHint(what, "the port appears to use TLS: try -http-addr https"+strings.TrimPrefix(c.Address, "http"))
	case strings.Contains(err.Error(), "unknown authority"):
		return cmdutil.WithHint(what, "specify the CA of the agent's certificate with -ca-file or CONSUL_CACERT")
	case strings.Contains(err.Error(), "certificate required"):
		return cmdutil.WithHint(what, "the agent requires a client certificate: use -client-cert and -client-key")
	}
	return what
}

// getJSON sends a GET request for path and decodes the JSON response.
func (c *consulClient) getJSON(path string, into any) error {
	_, err := c.api().Call(context.Background(), http.MethodGet, path, nil, nil, into)
	return err
}

// parseClientArgs parses the command line of a command that has only the connection flags.
func parseClientArgs(usage string, args []string, std streams, minArgs, maxArgs int) (*consulClient, []string, error) {
	name, _, _ := strings.Cut(usage, " ")
	set, c := clientFlags(name)
	if err := parse(set, args, std, usage, minArgs, maxArgs); err != nil {
		return nil, nil, err
	}
	return c, set.Args(), nil
}

func consulJoin(args []string, std streams) error {
	c, addresses, err := parseClientArgs("join [flags] ADDRESS...", args, std, 1, -1)
	if err != nil {
		return err
	}
	var errs []error
	joined := 0
	for _, a := range addresses {
		if _, err := c.call(http.MethodPut, "/v1/agent/join/"+url.PathEscape(a), nil, nil); err != nil {
			errs = append(errs, fmt.Errorf("joining %s: %w", a, err))
			continue
		}
		joined++
	}
	if joined > 0 {
		fmt.Fprintf(std.out, "Successfully joined cluster by contacting %d nodes.\n", joined)
	}
	return errors.Join(errs...)
}

func consulLeave(args []string, std streams) error {
	c, _, err := parseClientArgs("leave [flags]", args, std, 0, 0)
	if err != nil {
		return err
	}
	if _, err := c.call(http.MethodPut, "/v1/agent/leave", nil, nil); err != nil {
		return err
	}
	fmt.Fprintln(std.out, "Graceful leave complete")
	return nil
}

func consulForceLeave(args []string, std streams) error {
	set, c := clientFlags("force-leave")
	prune := set.Bool("prune", false, "remove the member from the member list entirely")
	if err := parse(set, args, std, "force-leave [flags] NODE", 1, 1); err != nil {
		return err
	}
	q := url.Values{}
	if *prune {
		q.Set("prune", "1")
	}
	_, err := c.call(http.MethodPut, "/v1/agent/force-leave/"+url.PathEscape(set.Arg(0)), q, nil)
	return err
}

func consulReload(args []string, std streams) error {
	c, _, err := parseClientArgs("reload [flags]", args, std, 0, 0)
	if err != nil {
		return err
	}
	if _, err := c.call(http.MethodPut, "/v1/agent/reload", nil, nil); err != nil {
		return err
	}
	fmt.Fprintln(std.out, "Configuration reload triggered")
	return nil
}

func consulInfo(args []string, std streams) error {
	c, _, err := parseClientArgs("info [flags]", args, std, 0, 0)
	if err != nil {
		return err
	}
	var self struct{ Stats map[string]map[string]string }
	if err := c.getJSON("/v1/agent/self", &self); err != nil {
		return err
	}
	for _, group := range slices.Sorted(maps.Keys(self.Stats)) {
		fmt.Fprintf(std.out, "%s:\n", group)
		for _, k := range slices.Sorted(maps.Keys(self.Stats[group])) {
			fmt.Fprintf(std.out, "\t%s = %s\n", k, self.Stats[group][k])
		}
	}
	return nil
}

func consulKeygen(args []string, std streams) error {
	set := flag.NewFlagSet("consul keygen", flag.ContinueOnError)
	cluster := set.Bool("cluster", false, "instead of generating a key, print the gossip key of the \"holdfast server\" cluster in the client context, for use by its agents")
	var target cmdutil.Target
	addContextFlag(set, &target)
	if err := parse(set, args, std, "keygen [-cluster [-context NAME]]", 0, 0); err != nil {
		return err
	}
	if target.Context != "" && !*cluster {
		return errors.New("-context requires -cluster")
	}
	if *cluster {
		answer, err := api.GossipKey.Call(context.Background(), &target, api.None{})
		if err != nil {
			return err
		}
		fmt.Fprintln(std.out, answer.Key)
		return nil
	}
	key := make([]byte, 32)
	if _, err := io.ReadFull(rand.Reader, key); err != nil {
		return err
	}
	return cmdutil.WriteSecret(context.Background(), std.out, base64.StdEncoding.EncodeToString(key)+"\n")
}

func consulVersion(args []string, std streams, revision string) error {
	set := flag.NewFlagSet("consul version", flag.ContinueOnError)
	format := set.String("format", "pretty", "output format: pretty or json")
	if err := parse(set, args, std, "version [-format pretty|json]", 0, 0); err != nil {
		return err
	}
	switch *format {
	case "json":
		return json.NewEncoder(std.out).Encode(struct {
			Version, Revision, HumanVersion, Holdfast string
		}{discovery.ConsulVersion, revision, discovery.ConsulVersion, member.Version})
	case "pretty":
		fmt.Fprintf(std.out, "Consul v%s\nserved by Holdfast %s\n", discovery.ConsulVersion, member.Version)
		return nil
	}
	return fmt.Errorf("-format %q: expected pretty or json", *format)
}

func consulValidate(args []string, std streams) error {
	set := flag.NewFlagSet("consul validate", flag.ContinueOnError)
	quiet := set.Bool("quiet", false, "print nothing if the configuration is valid")
	plaintext := set.Bool("insecure-allow-plaintext", false, "validate as if the agent were started with -insecure-allow-plaintext")
	identity := set.String("identity", "", "validate as if the agent were started with -identity `DIR`")
	format := set.String("config-format", "", "configuration file format: json or hcl (default: determined by the file extension)")
	if err := parse(set, args, std, "validate [-quiet] [-config-format FORMAT] [-insecure-allow-plaintext] PATH...", 1, -1); err != nil {
		return err
	}
	o := consulconf.System()
	o.Format, o.AllowPlaintext, o.Identity = *format, *plaintext, *identity
	o.DefaultHost = member.DefaultHost
	result, err := consulconf.ParseFiles(set.Args(), o)
	if err == nil {
		err = logs.CheckFacility(result.Config.Log.Syslog)
	}
	if err == nil {
		err = consulagent.Check(context.Background(), result.Config, member.System(slog.New(slog.DiscardHandler)))
		if errors.Is(err, fs.ErrNotExist) { // the file may exist only on the agent's host
			result.Warnings = append(result.Warnings, fmt.Sprintf("the agent would not start on this host: %v", err))
			err = nil
		}
	}
	if err != nil {
		//lint:ignore ST1005 Consul's text
		return fmt.Errorf("Config validation failed: %w", err)
	}
	if *quiet {
		return nil
	}
	for _, problem := range consulagent.ImportProblems(result.Config) {
		fmt.Fprintf(std.err, "warning: migration from Consul: %s\n", problem)
	}
	for _, w := range result.Warnings {
		fmt.Fprintf(std.err, "warning: %s\n", w)
	}
	fmt.Fprintln(std.out, "Configuration is valid!")
	return nil
}
