// Makes the calls of tdmq.py with the generic client of the SDK for Go. tdmq_relay.py describes the protocol.
package main

import (
	"bufio"
	"encoding/json"
	"log"
	"os"
	"strings"

	"github.com/tencentcloud/tencentcloud-sdk-go/tencentcloud/common"
	sdkerrors "github.com/tencentcloud/tencentcloud-sdk-go/tencentcloud/common/errors"
	sdkhttp "github.com/tencentcloud/tencentcloud-sdk-go/tencentcloud/common/http"
	"github.com/tencentcloud/tencentcloud-sdk-go/tencentcloud/common/profile"
)

type object = map[string]any

func call(client *common.Client, action, parameters string) (any, error) {
	request, response := sdkhttp.NewCommonRequest("mqtt", "2024-05-16", action), sdkhttp.NewCommonResponse()
	if err := request.SetActionParameters(parameters); err != nil {
		return nil, err
	}
	err := client.Send(request, response)
	return json.RawMessage(response.GetBody()), err
}

func main() {
	settings := profile.NewClientProfile()
	settings.HttpProfile.Scheme, settings.HttpProfile.Endpoint = "HTTP", os.Args[1]
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		fields := strings.SplitN(input.Text(), " ", 4)
		client := common.NewCommonClient(common.NewCredential(fields[0], fields[1]), "ap-guangzhou", settings)
		body, err := call(client, fields[2], fields[3])
		if failure, ok := err.(*sdkerrors.TencentCloudSDKError); ok {
			body = object{"Response": object{"Error": failure, "RequestId": failure.RequestId}}
		} else if err != nil {
			log.Fatal(err)
		}
		if err := json.NewEncoder(os.Stdout).Encode(body); err != nil {
			log.Fatal(err)
		}
	}
}
