package consulcmd

import (
	"cmp"
	"encoding/base64"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const kvHelp = `Usage: holdfast consul kv COMMAND [flags] [arguments]

  get KEY            Print a value. -recurse prints all entries with the prefix
                     KEY, and -keys prints only their keys.
  put KEY [VALUE]    Write a value. Use @FILE to read it from a file, or - to
                     read it from standard input.
  delete KEY         Delete a key. -recurse deletes all keys with that prefix.
  export [PREFIX]    Print all entries with a prefix in Consul's export format.
  import FILE        Import entries from an export, given as @FILE, - (standard
                     input) or literal JSON. -prefix P prepends P to each key.

With -cas -modify-index N, put and delete succeed only if the key has not
changed since index N.
`

// kvOptions are the flags of get and put.
type kvOptions struct {
	recurse, keys, detailed, base64, acquire, release bool
	separator, session                                string
	flags                                             uint64
}

func (o *kvOptions) define(set *flag.FlagSet) {
	set.BoolVar(&o.recurse, "recurse", false, "apply to all keys with the given prefix (get, delete)")
	set.BoolVar(&o.keys, "keys", false, "print only the keys, without values (get)")
	set.StringVar(&o.separator, "separator", "/", "with -keys and without -recurse, list keys only up to this separator (get)")
	set.BoolVar(&o.detailed, "detailed", false, "also print the indexes, flags and session (get)")
	set.BoolVar(&o.base64, "base64", false, "treat the value as base64-encoded (get, put)")
	set.Uint64Var(&o.flags, "flags", 0, "unsigned integer to store with the value (put)")
	set.BoolVar(&o.acquire, "acquire", false, "acquire a lock on the key; requires -session (put)")
	set.BoolVar(&o.release, "release", false, "release the lock on the key; requires -session (put)")
	set.StringVar(&o.session, "session", "", "ID of a session, for -acquire and -release (put)")
}

// consulKV implements the kv subcommands get, put, delete, export and import.
func consulKV(args []string, std streams) error {
	usage := map[string]string{"get": "kv get [flags] KEY", "put": "kv put [flags] KEY [VALUE]", "delete": "kv delete [flags] KEY", "export": "kv export [flags] [PREFIX]", "import": "kv import [flags] [DATA]"}
	if len(args) == 0 || usage[args[0]] == "" {
		if len(args) > 0 && slices.Contains([]string{"-h", "-help", "--help", "help"}, args[0]) {
			fmt.Fprint(std.err, kvHelp)
			return flag.ErrHelp
		}
		return cmdutil.WithHint(errors.New("expected consul kv get, put, delete, export or import"), "holdfast consul kv -help")
	}
	set, c := clientFlags("kv " + args[0])
	var o kvOptions
	o.define(set)
	cas := set.Bool("cas", false, "succeed only if the key has not changed since -modify-index (put, delete)")
	index := set.Uint64("modify-index", 0, "expected modify index for -cas; 0 means that the key must not exist")
	prefix := set.String("prefix", "", "prefix to add to each key (import)")
	maxArgs := 1
	if args[0] == "put" {
		maxArgs = 2
	}
	if err := parse(set, args[1:], std, usage[args[0]], 0, maxArgs); err != nil {
		return err
	}
	switch args[0] {
	case "export":
		return c.kvExport(strings.TrimPrefix(set.Arg(0), "/"), std.out)
	case "import":
		return c.kvImport(set.Arg(0), *prefix, std)
	}
	if everything := (o.recurse || o.keys) && args[0] != "put"; set.NArg() == 0 && !everything {
		return cmdutil.WithHint(errors.New("KEY is missing: holdfast consul "+usage[args[0]]), "holdfast consul kv -help")
	}
	key := strings.TrimPrefix(set.Arg(0), "/")
	path := consulclient.KVPath(set.Arg(0))
	q := url.Values{}
	if *cas {
		q.Set("cas", strconv.FormatUint(*index, 10))
	}
	switch args[0] {
	case "get":
		return c.kvGet(path, key, o, std.out)
	case "put":
		return c.kvPut(path, q, o, set.Args(), std)
	case "delete":
		if o.recurse {
			q.Set("recurse", "")
		}
		err := c.write(http.MethodDelete, path, q, nil, "not deleted: the key was changed")
		if err == nil {
			fmt.Fprintf(std.out, "Success! Deleted key%s: %s\n", map[bool]string{true: "s with prefix"}[o.recurse], key)
		}
		return err
	}
	return nil
}

func (c *consulClient) kvGet(path, key string, o kvOptions, out io.Writer) error {
	q := url.Values{}
	switch {
	case o.keys && o.recurse:
		q.Set("keys", "")
	case o.keys:
		q = url.Values{"keys": {""}, "separator": {o.separator}}
	case o.recurse:
		q.Set("recurse", "")
	}
	data, err := c.call(http.MethodGet, path, q, nil)
	if consulclient.StatusOf(err) == http.StatusNotFound {
		if o.keys || o.recurse {
			return nil
		}
		return fmt.Errorf("no key exists at: %s", key)
	}
	if err != nil {
		return err
	}
	if o.keys {
		names, err := consulclient.Decode[[]string](data)
		for _, name := range names {
			fmt.Fprintln(out, name)
		}
		return err
	}
	pairs, err := consulclient.Decode[[]consultypes.KVEntry](data)
	for i, p := range pairs {
		value := string(p.Value)
		if o.base64 {
			value = base64.StdEncoding.EncodeToString(p.Value)
		}
		switch {
		case o.detailed:
			if i > 0 {
				fmt.Fprintln(out)
			}
			fmt.Fprintf(out, "CreateIndex      %d\nFlags            %d\nKey              %s\nLockIndex        %d\nModifyIndex      %d\nSession          %s\nValue            %s\n",
				p.CreateIndex, p.Flags, p.Key, p.LockIndex, p.ModifyIndex, cmp.Or(p.Session, "-"), value)
		case o.recurse:
			fmt.Fprintf(out, "%s:%s\n", p.Key, value)
		default:
			fmt.Fprintln(out, value)
		}
	}
	return err
}

// readDataArg returns the data for an argument of `consul kv`: standard input for -, the content of
// the file for @FILE, and otherwise the argument itself.
func readDataArg(arg string, in io.Reader) ([]byte, error) {
	if arg == "-" {
		return userfile.Read(in, cmdutil.StandardInput, userfile.MaxData)
	}
	if name, ok := strings.CutPrefix(arg, "@"); ok {
		return userfile.ReadFile(name, userfile.MaxData)
	}
	return []byte(arg), nil
}

func (c *consulClient) kvPut(path string, q url.Values, o kvOptions, args []string, std streams) error {
	if !consultypes.CleanKey(args[0]) { // As in Consul, only get, delete and export drop a leading slash.
		return consultypes.ErrUncleanKey
	}
	if (o.acquire || o.release) && o.session == "" {
		return errors.New("-acquire and -release require -session")
	}
	var value []byte
	var err error
	if len(args) == 2 {
		value, err = readDataArg(args[1], std.in)
	}
	if err != nil {
		return err
	}
	if o.base64 {
		if value, err = base64.StdEncoding.DecodeString(string(value)); err != nil {
			return fmt.Errorf("-base64: %w", err)
		}
	}
	if o.flags != 0 {
		q.Set("flags", strconv.FormatUint(o.flags, 10))
	}
	done, refused := "Data written to", "not written: the key was changed"
	if o.acquire {
		q.Set("acquire", o.session)
		done, refused = "Lock acquired on", "lock not acquired: another session holds it, or its lock-delay has not expired"
	}
	if o.release {
		q.Set("release", o.session)
		done, refused = "Lock released on", "lock not released: the session does not hold it"
	}
	err = c.write(http.MethodPut, path, q, value, refused)
	if err == nil {
		fmt.Fprintf(std.out, "Success! %s: %s\n", done, args[0])
	}
	return err
}
