import com.google.gson.Gson;
import com.tencentcloudapi.common.AbstractModel;
import com.tencentcloudapi.common.Credential;
import com.tencentcloudapi.common.exception.TencentCloudSDKException;
import com.tencentcloudapi.common.profile.ClientProfile;
import com.tencentcloudapi.mqtt.v20240516.MqttClient;
import java.lang.reflect.InvocationTargetException;
import java.util.Map;
import java.util.Scanner;

/** Makes the calls of tdmq.py with the SDK for Java. tdmq_relay.py describes the protocol. */
final class Relay {
    public static void main(String[] arguments) throws Throwable {
        var profile = new ClientProfile();
        profile.getHttpProfile().setProtocol("http://");
        profile.getHttpProfile().setEndpoint(arguments[0]);
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] fields = input.nextLine().split(" ", 4);
            var client = new MqttClient(new Credential(fields[0], fields[1]), "ap-guangzhou", profile);
            try {
                System.out.println(call(client, fields[2], fields[3]));
            } catch (TencentCloudSDKException failure) {
                var error = Map.of("Code", failure.getErrorCode(), "Message", failure.getMessage());
                var response = Map.of("Error", error, "RequestId", failure.getRequestId());
                System.out.println(new Gson().toJson(Map.of("Response", response)));
            }
        }
    }

    private static String call(MqttClient client, String action, String parameters) throws Throwable {
        try {
            var type = Class.forName(MqttClient.class.getPackageName() + ".models." + action + "Request");
            var response = MqttClient.class.getMethod(action, type).invoke(client, AbstractModel.fromJsonString(parameters, type));
            return "{\"Response\":" + AbstractModel.toJsonString((AbstractModel) response) + "}";
        } catch (ClassNotFoundException newerThanTheSdk) {
            return client.call(action, parameters);
        } catch (InvocationTargetException wrapped) {
            throw wrapped.getCause();
        }
    }
}
