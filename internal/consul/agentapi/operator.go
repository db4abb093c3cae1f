package agentapi

import (
	"context"
	"encoding/json"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Operator handles `consul operator` requests. These calls are rare, so requests and responses use
// JSON.
type Operator interface {
	Operate(ctx context.Context, who policy.Principal, r autopilot.Request) (autopilot.Answer, error)
}

var errNoOperator = fault.New(fault.Unsupported, "only servers started with `holdfast consul agent` support `consul operator`").WithHint("use `holdfast status` and `holdfast ctl member` with an admin certificate")

// Operate sends a `consul operator` request to a server.
func (c *Client) Operate(ctx context.Context, who policy.Principal, r autopilot.Request) (answer autopilot.Answer, err error) {
	if err := requireForwardable(who); err != nil {
		return answer, err
	}
	body, err := json.Marshal(r)
	if err != nil {
		return answer, err
	}
	_, err = c.invoke(ctx, rpcRequest{path: pathOperate, who: who, body: body, write: !r.Verb.Reads(), decode: func(body []byte) (err error) {
		answer, err = decodeOperated(body)
		return err
	}})
	return answer, err
}

func (s *Server) operate(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	r, err := decodeOperate(body)
	if err != nil {
		return nil, refusal{err}
	}
	if s.o.Operator == nil {
		return nil, refusal{errNoOperator}
	}
	err = s.work(ctx, s.active, func(ctx context.Context) error {
		answer, err := s.o.Operator.Operate(ctx, from.who, r)
		if err == nil {
			result, err = json.Marshal(answer)
		}
		return err
	})
	return result, err
}

func decodeOperate(b []byte) (r autopilot.Request, err error) {
	if len(b) > maxText || json.Unmarshal(b, &r) != nil {
		return autopilot.Request{}, ErrMalformed
	}
	return r, nil
}

func decodeOperated(b []byte) (a autopilot.Answer, err error) {
	if json.Unmarshal(b, &a) != nil {
		return autopilot.Answer{}, ErrBadAnswer
	}
	return a, nil
}
