package consulcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

var resetIndex = regexp.MustCompile(`ACL bootstrap no longer allowed.*reset index: (\d+)`)

// resetIndexIn returns the index in the refusal of a second bootstrap, or "" for any other error.
func resetIndexIn(err error) string {
	if status, ok := errors.AsType[*consulclient.StatusError](err); ok {
		if m := resetIndex.FindStringSubmatch(status.Text); m != nil {
			return m[1]
		}
	}
	return ""
}

func aclBootstrap(args []string, std streams) error {
	a := newACLCall("acl bootstrap", std).withFormat()
	reset := a.Bool("reset", false, "bootstrap again on a server, if all management tokens are lost")
	dataDir := a.String("data-dir", "", "with -reset, the data directory of the server at -http-addr")
	if err := parse(a.FlagSet, args, std, "acl bootstrap [flags] [SECRET_FILE | -]", 0, 1); err != nil {
		return err
	}
	if *reset != (*dataDir != "") {
		return std.fail("-reset and -data-dir must be used together")
	}
	var body []byte
	if a.NArg() == 1 {
		text, err := cmdutil.ReadText(std.in, a.Arg(0), userfile.MaxSecret)
		if err != nil {
			return a.fail("Error loading the secret", err)
		}
		secret := userfile.Trim(string(text))
		if secret == "" {
			return std.fail("Error loading the secret: the input is empty")
		}
		if body, err = json.Marshal(struct{ BootstrapSecret string }{secret}); err != nil {
			return err
		}
	}

	// A cluster can be bootstrapped only once, so the output must be ready for the token.
	if err := cmdutil.MakePrivate(std.out); err != nil {
		return err
	}
	a.client.anonymous = true // a token that has been lost or deleted must not prevent the bootstrap
	data, err := a.client.call(http.MethodPut, "/v1/acl/bootstrap", nil, body)
	if index := resetIndexIn(err); index != "" && *reset {
		data, err = a.bootstrapAgain(*dataDir, index, body)
	} else if index != "" {
		err = cmdutil.WithHint(err, "if all management tokens are lost, run on a server: holdfast consul acl bootstrap -reset -data-dir DIR")
	}
	if err != nil {
		return a.fail("Failed ACL bootstrapping", err)
	}
	return a.printNewToken(data)
}

// bootstrapAgain bootstraps while the reset file exists. Any client can bootstrap during that time,
// so the file is removed even if the request fails or a signal arrives.
func (a *aclCall) bootstrapAgain(dataDir, index string, body []byte) ([]byte, error) {
	dataDir, _, err := userfile.Path(dataDir)
	if err != nil {
		return nil, err
	}
	ctx, stop := untilSignal()
	defer stop()
	name := filepath.Join(dataDir, layout.ACLReset)
	if err := atomicfile.Write(name, []byte(index+"\n"), 0o644); err != nil { // the server may run as another user
		return nil, fmt.Errorf("failed to write the reset file: %w", err)
	}
	answer, err := a.client.api().Do(ctx, http.MethodPut, "/v1/acl/bootstrap", nil, body)
	if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		fmt.Fprintf(a.std.err, "warning: delete the reset file, which may allow any client to bootstrap: %v\n", err)
	}
	if err != nil && consulclient.StatusOf(err) == 0 && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	switch again := resetIndexIn(err); again {
	case "":
	case index:
		err = cmdutil.WithHint(err, "-data-dir must be the data directory of the server at -http-addr; under Consul, that server must be the leader")
	default:
		err = cmdutil.WithHint(err, "another client has bootstrapped in the meantime; repeat the command, and delete that client's token")
	}
	return answer.Body, err
}

// agentTokenSlots maps each type of set-agent-token to the names of its slot, newest first.
var agentTokenSlots = map[string][]string{
	"default":                          {"default"},
	"agent":                            {"agent"},
	"recovery":                         {"agent_recovery", "agent_master"},
	"master":                           {"agent_recovery", "agent_master"},
	"replication":                      {"replication"},
	"config_file_service_registration": {"config_file_service_registration"},
	"dns":                              {"dns"},
}

const setAgentTokenUsage = `acl set-agent-token [flags] TYPE TOKEN

TYPE is default, agent, recovery, replication, dns or
config_file_service_registration. TOKEN is a secret, @FILE, or - for standard
input. An empty TOKEN removes the agent's token of that type.`

func aclSetAgentToken(args []string, std streams) error {
	a := newACLCall("acl set-agent-token", std)
	if err := parse(a.FlagSet, args, std, setAgentTokenUsage, 0, -1); err != nil {
		return err
	}
	if a.NArg() != 2 {
		return std.fail("Expected the arguments TYPE and TOKEN")
	}
	slots := agentTokenSlots[a.Arg(0)]
	if slots == nil {
		return std.fail("Unknown token type") // the argument may be a secret in the wrong place
	}
	token, err := a.textArg(a.Arg(1))
	if err != nil {
		return a.fail("Error loading the token", err)
	}
	if token = userfile.Trim(token); token == "" && a.Arg(1) != "" {
		return std.fail("Error loading the token: the input is empty")
	}
	for _, slot := range slots {
		_, err = a.client.call(http.MethodPut, "/v1/agent/token/"+slot, nil, struct{ Token string }{token})
		if consulclient.StatusOf(err) != http.StatusNotFound {
			break
		}
	}
	if err != nil {
		return a.fail(fmt.Sprintf("Failed to set ACL token %q", a.Arg(0)), err)
	}
	fmt.Fprintf(std.out, "ACL token %q set successfully\n", a.Arg(0))
	return nil
}
