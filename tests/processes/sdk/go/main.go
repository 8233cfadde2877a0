// Use the contract "orders" through the client that oapi-codegen generates from its OpenAPI document.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	client := must(NewClientWithResponses(os.Args[1], WithRequestEditorFn(func(_ context.Context, r *http.Request) error {
		r.Header.Set("Authorization", "Bearer "+os.Args[2])
		return nil
	})))
	id, key, stage, wait := strings.Repeat("60", 16), "go-1", "open", 30
	var units, shelf Int64OrNumber
	must(0, units.FromInt64("9007199254740993"))
	must(0, shelf.FromInt64OrNumber1(606060))
	params := &CallPlaceParams{IdempotencyKey: &key}
	order := PlaceArguments{
		Order: id, Stage: Open, Papers: strings.Repeat("ab", 32), Lines: []LineInput{{Code: "J1100", Units: &units}},
	}

	placed := must(client.CallPlaceWithResponse(ctx, params, order)).JSON200
	fmt.Println("placed:", placed.Events[0].Name, must(placed.Events[0].Fields.AsOrderedRow()).Code)
	fmt.Println("repeated:", must(client.CallPlaceWithResponse(ctx, params, order)).JSON200.Transaction == placed.Transaction)
	fmt.Println("looked up:", must(client.LookupTransactionWithResponse(ctx, placed.Transaction)).JSON200.State)

	row := must(client.GetOrdersWithResponse(ctx, &GetOrdersParams{Key: id})).JSON200.Value
	fmt.Println("row:", row.Stage, row.Lines[0].Code, row.Lines[0].Units)
	most := 256
	rows := must(client.ListByStageWithResponse(ctx, &ListByStageParams{WhereStage: &stage, Limit: &most})).JSON200.Rows
	fmt.Println("listed:", slices.ContainsFunc(rows, func(one OrdersEntry) bool { return one.Key == id }))

	event := must(client.EventsWithResponse(ctx, &EventsParams{Cursor: &placed.Cursor, Wait: &wait})).JSON200.Events[0]
	fmt.Println("event:", event.Name, event.Transaction == placed.Transaction)

	refused := must(client.CallTakeWithResponse(ctx, nil, TakeArguments{Shelf: shelf, Code: "G0"})).ApplicationproblemJSON409
	fmt.Println("refused:", refused.Code, *refused.Reason)
}
