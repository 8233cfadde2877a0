package main

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"
)

const requestMax = 250 // transactions in one request

type order struct {
	ID      int    `json:"id"`
	Payload []byte `json:"payload"`
}

// session submits transactions to one node, which reports when they are durable.
type session struct {
	url     string
	news    net.Conn
	client  *http.Client
	orders  chan order
	mutex   sync.Mutex
	waiting map[id]int
}

var (
	out      = bufio.NewWriterSize(os.Stdout, 1<<16)
	outMutex sync.Mutex
)

func answer(numbers []int, ok bool) {
	outMutex.Lock()
	defer outMutex.Unlock()
	for _, number := range numbers {
		fmt.Fprintf(out, "{\"id\": %d, \"ok\": %t}\n", number, ok)
	}
	out.Flush()
}

func openSession(node ports) (*session, error) {
	l := &session{url: "https://127.0.0.1:" + node.rpc, orders: make(chan order, 100_000), waiting: map[id]int{}}
	// The run generates its own certificate. TLS is used only to include its cost, not for security.
	l.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	var err error
	l.news, err = net.Dial("tcp", "127.0.0.1:"+node.news)
	return l, err
}

// untilLinked waits until the node sees all the others.
func (l *session) untilLinked(others int) error {
	wanted := fmt.Sprintf(`"n_peers":"%d"`, others)
	for range 300 {
		if r, err := l.client.Get(l.url + "/net_info"); err == nil {
			text, _ := io.ReadAll(r.Body)
			r.Body.Close()
			if strings.Contains(string(text), wanted) {
				return nil
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	return fmt.Errorf("%s has not found %d others within 30 s", l.url, others)
}

// send combines all waiting transactions into one request.
func (l *session) send() error {
	for first := range l.orders {
		orders := []order{first}
		for len(orders) < requestMax && len(l.orders) > 0 {
			orders = append(orders, <-l.orders)
		}
		if err := l.submit(orders); err != nil {
			return err
		}
	}
	return nil
}

func (l *session) submit(orders []order) error {
	request := bytes.NewBufferString("[")
	for i, one := range orders {
		if i > 0 {
			request.WriteByte(',')
		}
		fmt.Fprintf(request, `{"jsonrpc":"2.0","id":%d,"method":"broadcast_tx_sync","params":{"tx":"%s"}}`,
			one.ID, base64.StdEncoding.EncodeToString(one.Payload))
	}
	request.WriteByte(']')
	r, err := l.client.Post(l.url, "application/json", request)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil || bytes.Count(text, []byte(`"code":0,`)) == len(orders) {
		return err
	}
	return l.refused(text)
}

func (l *session) refused(text []byte) error {
	var replies []struct {
		ID     int `json:"id"`
		Result *struct {
			Code int `json:"code"`
		} `json:"result"`
	}
	if err := json.Unmarshal(text, &replies); err != nil {
		return fmt.Errorf("%w: %.300s", err, text)
	}
	for _, reply := range replies {
		if reply.Result == nil || reply.Result.Code != 0 {
			answer([]int{reply.ID}, false)
		}
	}
	return nil
}

func (l *session) listen() error {
	reader := bufio.NewReaderSize(l.news, 1<<16)
	for {
		numbers := []int{}
		for len(numbers) == 0 || reader.Buffered() >= sha256.Size {
			var key id
			if _, err := io.ReadFull(reader, key[:]); err != nil {
				return err
			}
			l.mutex.Lock()
			number, mine := l.waiting[key]
			delete(l.waiting, key)
			l.mutex.Unlock()
			if mine {
				numbers = append(numbers, number)
			}
		}
		answer(numbers, true)
	}
}

// runClient serves until stdin ends, using the nodes in turn.
func runClient(nodes []ports) error {
	failed := make(chan error)
	sessions := make([]*session, len(nodes))
	for i, node := range nodes {
		l, err := openSession(node)
		if err != nil {
			return err
		}
		if err := l.untilLinked(len(nodes) - 1); err != nil {
			return err
		}
		go func() { failed <- l.send() }()
		go func() { failed <- l.listen() }()
		sessions[i] = l
	}
	fmt.Println(`{"ready": true}`)
	go func() { failed <- read(sessions) }()
	return <-failed
}

func read(sessions []*session) error {
	lines := json.NewDecoder(bufio.NewReaderSize(os.Stdin, 1<<16))
	for turn := 0; ; turn++ {
		var one order
		if err := lines.Decode(&one); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		l := sessions[turn%len(sessions)]
		l.mutex.Lock()
		l.waiting[sha256.Sum256(one.Payload)] = one.ID
		l.mutex.Unlock()
		l.orders <- one
	}
}
