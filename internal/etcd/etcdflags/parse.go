package etcdflags

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Version is the etcd release whose behaviour and flags Holdfast is compatible with.
const Version = "3.7.5"

const envPrefix = "ETCD_"

// Options describe the environment of an invocation.
type Options struct {
	Environ []string  // NAME=value, as os.Environ
	Stdout  io.Writer // receives version and help output
	Stderr  io.Writer // receives usage errors
	// ReadFile reads the configuration file.
	ReadFile func(path string) ([]byte, error)
	// DefaultHost returns this host's address on its default route. The address is used for
	// advertise URLs when the listen URL is a wildcard. ok is false if the host has no such
	// address.
	DefaultHost func() (host string, ok bool)
	// Build is the source revision printed by --version, or empty if it is unknown.
	Build string
}

// Message is a log entry that is deferred until the log is open.
type Message struct {
	Level slog.Level
	Text  string
	Attrs []slog.Attr
}

// Result is the parsed configuration of an invocation.
type Result struct {
	Config   *config.Config
	Messages []Message
	Settings []slog.Attr // effective value of every flag, redacted for logging
	// FormerKEK is set if a flag or variable beside the configuration file names the key encryption
	// key. It is the file's value, possibly empty, which earlier releases used instead.
	FormerKEK *string
}

// ExitError tells the caller to exit with Code. All output has already been printed.
type ExitError struct{ Code int }

// Error returns a message that contains the exit code.
func (e ExitError) Error() string { return fmt.Sprintf("exit code %d", e.Code) }

// parser parses one invocation.
type parser struct {
	o        Options
	config   *config.Config
	set      *flag.FlagSet
	specs    map[string]flagSpec
	bindings map[string]binding
	explicit map[string]bool
	messages []Message
	file     string
	version  bool

	formerKEK   *string            // see Result
	removedKeys []string           // removed flags that have a value in the file
	inspected   map[string]Setting // if not nil, keys of the file are collected here instead of being set
}

// Parse parses args, which excludes the program name, and the environment. If Parse returns an
// ExitError, the caller only needs to exit. The caller must log any other error and exit with code 1.
// The Result is valid even if Parse returns an error, so that the log can be opened as
// configured.
func Parse(args []string, o Options) (*Result, error) {
	p := newParser(o)
	err := p.run(args)
	if _, ok := errors.AsType[ExitError](err); ok {
		return nil, err
	}
	return &Result{Config: p.config, Messages: p.messages, Settings: p.settings(), FormerKEK: p.formerKEK}, err
}

func newParser(o Options) *parser {
	p := &parser{o: o}
	p.reset()
	return p
}

// reset restores all settings to their defaults.
func (p *parser) reset() {
	*p = parser{o: p.o, config: config.Etcd(), specs: map[string]flagSpec{}, bindings: map[string]binding{}, explicit: map[string]bool{}}
	p.set = flag.NewFlagSet("etcd", flag.ContinueOnError)
	p.set.SetOutput(p.o.Stderr)
	p.set.Usage = func() {} // the usage text comes from Help
	for _, s := range table() {
		p.specs[s.name] = s
		switch {
		case s.name == "config-file":
			p.set.StringVar(&p.file, s.name, "", s.usage)
		case s.name == "version":
			p.set.BoolVar(&p.version, s.name, false, s.usage)
		default:
			p.bindings[s.name] = s.binding(p.config)
			p.set.Var(p.bindings[s.name], s.name, s.usage)
		}
	}
	for _, a := range aliases() {
		p.set.Var(&aliasValue{p: p, alias: a}, a.old, "")
	}
	for name, why := range removed() {
		p.set.Var(removedValue{why: why, bool: name == "enable-v2" || name == "debug"}, name, "")
	}
}

func (s flagSpec) binding(c *config.Config) binding {
	if s.bind != nil {
		return s.bind(c)
	}
	u := &unbound{}
	if s.free != nil {
		u = s.free()
	}
	u.value = s.def
	return u
}

func (p *parser) run(args []string) error {
	p.note(slog.LevelInfo, "Running: ", slog.Any("args", append([]string{"etcd"}, redactArgs(args)...)))
	if err := p.set.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			fmt.Fprint(p.o.Stdout, Help())
			return ExitError{0}
		}
		fmt.Fprint(p.o.Stderr, usageLine)
		return ExitError{2}
	}
	if p.set.NArg() > 0 {
		return fmt.Errorf("%q is not a valid flag", p.set.Arg(0))
	}
	if p.version {
		fmt.Fprint(p.o.Stdout, VersionText(p.o.Build))
		return ExitError{0}
	}
	env := environ(p.o.Environ)
	if p.file == "" {
		p.file = env["ETCD_CONFIG_FILE"]
	}
	var err error
	if p.file != "" {
		err = p.fromFile(env)
	} else {
		p.set.Visit(func(f *flag.Flag) { p.explicit[f.Name] = true })
		d := &p.config.Bootstrap.Discovery
		d.URLFromFlag = d.URL != ""
		err = p.fromEnv(env)
	}
	if err != nil {
		return err
	}
	p.noteExplicitFlags()
	p.noteRemovedCAs(env)
	p.tolerate()
	p.derive()
	warnings, err := p.validate()
	for _, w := range warnings {
		p.note(slog.LevelWarn, w)
	}
	return err
}

// VersionText returns the text for --version. The text has the same four lines as etcd's output,
// for compatibility with scripts and etcd's test suite.
func VersionText(build string) string {
	if build == "" {
		build = "Not provided (use ./build instead of go build)"
	}
	return fmt.Sprintf("etcd Version: %s\nGit SHA: %s\nGo Version: %s\nGo OS/Arch: %s/%s\n",
		Version, build, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

func (p *parser) note(level slog.Level, text string, attrs ...slog.Attr) {
	p.messages = append(p.messages, Message{level, text, attrs})
}

// noteExplicitFlags logs messages about flags that are set but may not have the intended effect.
func (p *parser) noteExplicitFlags() {
	for _, name := range slices.Sorted(maps.Keys(p.explicit)) {
		s, ok := p.specs[name]
		if !ok {
			continue // an alias, which logged its message when it was set
		}
		if b, ok := p.bindings[name].(interface{ octal() bool }); ok && b.octal() {
			p.note(slog.LevelWarn, fmt.Sprintf("--%s has a leading zero, so it is the octal number for %s, as in etcd: remove the leading zero", name, p.bindings[name]))
		}
		if s.class == ignored && (!s.quiet || p.bindings[name].String() != s.def) {
			p.note(slog.LevelWarn, s.why)
		}
	}
	if d := p.config.Bootstrap.Discovery; d.Proxy != "" && d.URL == "" {
		p.note(slog.LevelWarn, "--discovery-proxy has no effect without --discovery")
	}
	if g, ok := p.bindings["feature-gates"].(*gates); ok {
		for _, w := range g.warnings() {
			p.note(slog.LevelWarn, w)
		}
	}
}

// derive fills in settings that etcd derives from others.
func (p *parser) derive() {
	c := p.config
	fresh := config.Etcd()
	if p.file == "" && p.explicit["listen-client-urls"] && !p.explicit["advertise-client-urls"] {
		c.Advertise.Client = nil
	}
	discovers := c.Bootstrap.SRVDomain != "" || len(c.Bootstrap.Discovery.Endpoints) > 0
	// The default member list, which sample files contain, yields to a URL unless it names this member.
	discovers = discovers || c.Bootstrap.Discovery.URL != "" && !(p.explicit["initial-cluster"] && c.Name == config.DefaultName)
	if !p.explicit["advertise-client-urls"] {
		p.useDefaultHost(c.Listen.Client, c.Advertise.Client)
	}
	if !p.explicit["initial-advertise-peer-urls"] {
		p.useDefaultHost(c.Listen.Peer, c.Advertise.Peer)
	}
	switch {
	case p.explicit["initial-cluster"] && (!discovers || c.Bootstrap.InitialCluster != fresh.Bootstrap.InitialCluster):
	case discovers:
		c.Bootstrap.InitialCluster = ""
	default:
		var parts []string
		for _, u := range c.Advertise.Peer.Strings() {
			parts = append(parts, c.Name+"="+u)
		}
		c.Bootstrap.InitialCluster = strings.Join(parts, ",")
	}
	if c.DataDir == "" {
		c.DataDir = c.Name + ".etcd"
		p.note(slog.LevelWarn, "'data-dir' was empty; using default", slog.String("data-dir", c.DataDir))
	}
}

// useDefaultHost replaces the host of a default advertise URL when the listen URL is a wildcard.
func (p *parser) useDefaultHost(listen, advertise config.URLs) {
	if p.o.DefaultHost == nil || len(listen) == 0 || len(advertise) != 1 || listen[0].Hostname() != "0.0.0.0" {
		return
	}
	host, ok := p.o.DefaultHost()
	if !ok || strings.Contains(host, ":") { // 0.0.0.0 stands for an IPv4 address
		p.note(slog.LevelInfo, "failed to detect default host")
		return
	}
	advertise[0].Host = host + ":" + listen[0].Port()
	p.note(slog.LevelInfo, "detected default host for advertise", slog.String("host", host))
}

// settings lists every flag with its effective value.
func (p *parser) settings() []slog.Attr {
	var out []slog.Attr
	for _, s := range table() {
		b, ok := p.bindings[s.name]
		if !ok || s.section == legacy {
			continue
		}
		if isSecret(s.name) {
			if b.String() != "" {
				out = append(out, slog.String(s.name, "(set, not shown)"))
			}
			continue
		}
		out = append(out, slog.Any(s.name, shown(s.name, b)))
	}
	return out
}

func shown(name string, b binding) any {
	if name == "v2-deprecation" { // report the enforced value, regardless of user input
		return v2Default
	}
	if n, ok := b.(interface{ isNumber() bool }); ok && n.isNumber() {
		return json.Number(b.String())
	}
	switch t := b.target().(type) {
	case *bool:
		return *t
	case *uint64:
		return *t
	case *int64:
		return *t
	case *userfile.Size:
		return int64(*t)
	case *userfile.Seconds:
		return uint64(*t)
	case *uint32:
		return *t
	case *uint:
		return *t
	case *int:
		return *t
	case *[]string:
		out := slices.Clone(*t)
		for i := range out {
			out[i] = redact(name, out[i])
		}
		return out
	case *config.URLs:
		return t.Strings()
	}
	return redact(name, b.String())
}

// aliasValue is the value of a renamed flag. It sets the flag with the new name.
type aliasValue struct {
	p     *parser
	alias alias
}

func (a *aliasValue) String() string { return "" }

// IsBoolFlag reports whether the new flag is a boolean, in which case the alias needs no value.
func (a *aliasValue) IsBoolFlag() bool {
	if a.p == nil {
		return false
	}
	if a.alias.gate != "" {
		return true
	}
	b, ok := a.p.bindings[a.alias.name].(interface{ IsBoolFlag() bool })
	return ok && b.IsBoolFlag()
}

func (a *aliasValue) Set(s string) error {
	old := "--" + a.alias.old
	if a.alias.gate != "" {
		if err := a.p.bindings["feature-gates"].(*gates).add(a.alias.gate, s); err != nil {
			return err
		}
		a.p.note(slog.LevelWarn, fmt.Sprintf("%s was removed in etcd 3.7; treating it as --feature-gates=%s=%s", old, a.alias.gate, s))
		return nil
	}
	if s != "" {
		if err := a.p.bindings[a.alias.name].Set(s); err != nil {
			return err
		}
		a.p.explicit[a.alias.name] = true
	}
	a.p.note(slog.LevelWarn, fmt.Sprintf("%s was removed in etcd 3.7; treating it as --%s", old, a.alias.name))
	return nil
}

// removedValue is the value of a flag that etcd has removed. Setting it is an error.
type removedValue struct {
	why  string
	bool bool
}

func (r removedValue) String() string   { return "" }
func (r removedValue) IsBoolFlag() bool { return r.bool }
func (r removedValue) Set(s string) error {
	if r.bool && s == "false" {
		return nil
	}
	return errors.New(r.why)
}
