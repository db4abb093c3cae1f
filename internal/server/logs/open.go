package logs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"gopkg.in/natefinch/lumberjack.v2"

	"holdfast.dev/holdfast/internal/base/config"
)

// ErrRotation is etcd's error for outputs that cannot be rotated.
var ErrRotation = errors.New("--log-outputs requires a single file path when --log-rotate-config-json is defined")

// Log is a logger together with its open outputs.
type Log struct {
	*slog.Logger
	level   *slog.LevelVar
	closers []io.Closer
	relays  []*relay
}

// SetLevel sets the minimum level to log: debug, info, warn or error.
func (l *Log) SetLevel(name string) error {
	level, err := parseLevel(name)
	if err == nil {
		l.level.Set(level)
	}
	return err
}

// Close closes the outputs. If a reader has stopped, Close leaves that to the exit of the process,
// because closing would wait for the blocked write.
func (l *Log) Close() error {
	flushed := true
	for _, r := range l.relays {
		flushed = r.flush() && flushed
	}
	if !flushed {
		return nil
	}
	var err error
	for _, c := range l.closers {
		err = errors.Join(err, c.Close())
	}
	return err
}

// syslogTag is the program name in syslog. The name is the same as in Consul, so that existing
// filters match the agent.
const syslogTag = "consul"

// Streams holds the standard streams of a process.
type Streams struct {
	Stdout, Stderr io.Writer
	// SyslogSocket is the unix socket of the syslog daemon. If SyslogSocket is empty, the system
	// default is used.
	SyslogSocket string
}

// Open opens the log outputs configured in c.
func Open(c config.Log, s Streams) (*Log, error) {
	var st style
	switch c.Format {
	case "json", "":
		st = styleJSON
	case "console":
		st = styleConsole
	case "text":
		st = styleText
	default:
		return nil, fmt.Errorf("unknown log format: %s, supported values json, console", c.Format)
	}
	l := &Log{level: new(slog.LevelVar)}
	if err := l.SetLevel(c.Level); err != nil {
		return nil, err
	}
	writers, err := l.open(c, s)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	h := &handler{style: st, level: l.level, out: new(output), limits: &limits{budgets: map[limitKey]*budget{}}}
	for _, w := range writers {
		out := sinkOf(w)
		if hasReader(w) {
			out = l.relay(out, st)
		}
		h.out.sinks = append(h.out.sinks, out)
	}
	if c.Syslog != "" {
		daemon, err := openSyslog(c.Syslog, syslogTag, s.SyslogSocket)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		l.closers = append(l.closers, daemon)
		h.out.syslog = l.relay(func(level slog.Level, line []byte) { _ = daemon.line(level, string(line)) }, styleSyslog)
	}
	l.Logger = slog.New(h)
	return l, nil
}

func (l *Log) relay(out sink, st style) sink {
	r := &relay{out: out, format: func(r slog.Record) []byte { return st.format(r, attrsOf(r)) }}
	l.relays = append(l.relays, r)
	return r.send
}

func (l *Log) open(c config.Log, s Streams) ([]io.Writer, error) {
	outputs := slices.Clone(c.Outputs)
	if len(outputs) == 0 {
		outputs = []string{"default"}
	}
	if len(outputs) > 1 && slices.Contains(outputs, "default") {
		return nil, fmt.Errorf("multi logoutput for %q is not supported yet", "default")
	}
	if slices.Contains(outputs, "/dev/null") {
		return nil, nil
	}
	slices.Sort(outputs)
	outputs = slices.Compact(outputs)
	files := slices.DeleteFunc(slices.Clone(outputs), func(o string) bool { return o == "default" || o == "stderr" || o == "stdout" })
	rotation, err := parseRotation(c)
	if err != nil {
		return nil, err
	}
	if c.Rotate && (len(files) > 1 || len(outputs) == 1 && len(files) == 0) {
		return nil, ErrRotation
	}
	var writers []io.Writer
	for _, o := range outputs {
		switch o {
		case "default", "stderr":
			writers = append(writers, s.Stderr)
		case "stdout":
			writers = append(writers, s.Stdout)
		case "systemd/journal":
			return nil, errors.New("log output systemd/journal is not supported in this build: use --log-outputs=stderr, which systemd forwards to the journal")
		default:
			f, err := openFile(o, rotation)
			if err != nil {
				return nil, fmt.Errorf("opening the log: %w", err)
			}
			l.closers = append(l.closers, f)
			writers = append(writers, f)
		}
	}
	return writers, nil
}

func parseLevel(s string) (slog.Level, error) {
	switch strings.ToLower(s) {
	case "debug":
		return slog.LevelDebug, nil
	case "info", "":
		return slog.LevelInfo, nil
	case "warn", "warning":
		return slog.LevelWarn, nil
	case "error", "dpanic", "panic":
		return slog.LevelError, nil
	case "fatal":
		return LevelFatal, nil
	}
	return 0, fmt.Errorf("unknown log level %q: expected debug, info, warn, error, panic or fatal", s)
}

// rotation is the JSON object of etcd's log rotation configuration.
type rotation struct {
	MaxSize    int  `json:"maxsize"` // megabytes
	MaxAge     int  `json:"maxage"`  // days
	MaxBackups int  `json:"maxbackups"`
	LocalTime  bool `json:"localtime"`
	Compress   bool `json:"compress"`
}

// openFile opens a log file, which is rotated by r unless r is nil.
func openFile(path string, r *rotation) (io.WriteCloser, error) {
	// A path that cannot be written must stop the start, but the library opens it only at the first write.
	file, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	if r == nil {
		return file, nil
	}
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return file, nil // The library would rename even a device.
	}

	rotated := &lumberjack.Logger{
		Filename:   path,
		MaxSize:    r.MaxSize,
		MaxAge:     r.MaxAge,
		MaxBackups: r.MaxBackups,
		LocalTime:  r.LocalTime,
		Compress:   r.Compress,
	}
	return rotated, file.Close()
}

// parseRotation returns nil if the log is not rotated.
func parseRotation(c config.Log) (*rotation, error) {
	if !c.Rotate {
		return nil, nil
	}

	var r rotation
	err := json.Unmarshal([]byte(c.Rotation), &r)
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	switch {
	case errors.As(err, &syntax):
		return nil, fmt.Errorf("improperly formatted log rotation config: %w", err)
	case errors.As(err, &kind):
		return nil, fmt.Errorf("invalid log rotation config: %w", err)
	case err != nil:
		return nil, fmt.Errorf("fail to unmarshal log rotation config: %w", err)
	}
	if r.MaxSize <= 0 {
		r.MaxSize = 100
	}
	return &r, nil
}
