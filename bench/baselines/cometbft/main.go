// A baseline of bench/: four CometBFT validators that do the work of a minimal p2pledger transaction.
//
//	cometbft found HOME NODE...       make keys and the genesis
//	cometbft node HOME INDEX NODE...  run one validator until SIGTERM
//	cometbft client HOME NODE...      submit transactions read as JSON lines, and report when they are durable
//	cometbft -state FILE apply        execute one block of consents from stdin, for a test
//
// A NODE is P2P:RPC:NEWS, its three ports on loopback. The option -tuning, before the command, configures a validator
// for throughput (the default) or for latency. With -state, it runs p2pledger's contract for consents (consents.go).
package main

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
)

type ports struct{ p2p, rpc, news string }

func parsePorts(arguments []string) ([]ports, error) {
	nodes := make([]ports, len(arguments))
	for i, argument := range arguments {
		parts := strings.Split(argument, ":")
		if len(parts) != 3 {
			return nil, fmt.Errorf("%q is not P2P:RPC:NEWS", argument)
		}
		nodes[i] = ports{parts[0], parts[1], parts[2]}
	}
	return nodes, nil
}

func run(arguments []string, tuning, statePath string) error {
	if len(arguments) == 1 && arguments[0] == "apply" {
		return applyBlock(statePath)
	}
	if len(arguments) < 3 {
		return fmt.Errorf("usage: cometbft found|node|client HOME [INDEX] P2P:RPC:NEWS...")
	}
	command, home, rest := arguments[0], arguments[1], arguments[2:]
	index := 0
	if command == "node" {
		number, err := strconv.Atoi(rest[0])
		if err != nil || number < 0 || number >= len(rest)-1 {
			return fmt.Errorf("%q is not the index of a node", rest[0])
		}
		index, rest = number, rest[1:]
	}
	nodes, err := parsePorts(rest)
	if err != nil {
		return err
	}
	// As for our own validators, threads beyond a node's share of the cores would only wait for each other.
	runtime.GOMAXPROCS(max(1, runtime.NumCPU()/len(nodes)))
	switch command {
	case "found":
		return found(home, nodes)
	case "node":
		return runNode(home, index, nodes, tuning, statePath)
	case "client":
		return runClient(nodes)
	}
	return fmt.Errorf("unknown command %q", command)
}

func main() {
	tuning := flag.String("tuning", "throughput", "throughput or latency")
	statePath := flag.String("state", "", "a file with state rows, on which to run the consent contract")
	flag.Parse()
	if err := run(flag.Args(), *tuning, *statePath); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
