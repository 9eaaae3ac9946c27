// The client of helix.py, and its nodes: java HelixDriver NAME

import java.util.*;
import java.util.function.Consumer;
import org.apache.helix.*;
import org.apache.helix.examples.OnlineOfflineStateModelFactory;
import org.apache.helix.manager.zk.ZKHelixAdmin;
import org.apache.helix.model.*;

final class HelixDriver extends Driver {
    static final String CLUSTER = "test";
    final HelixAdmin admin = new ZKHelixAdmin(HOSTS);
    final HelixDataAccessor data;

    HelixDriver() throws Exception {
        admin.addCluster(CLUSTER, true);
        admin.addStateModelDef(CLUSTER, OnlineOfflineSMD.name, OnlineOfflineSMD.build());
        for (int id = 1; id <= 3; id++) {
            admin.addInstance(CLUSTER, InstanceConfig.toInstanceConfig("node_" + id));
        }
        HelixManager spectator = HelixManagerFactory.getZKHelixManager(CLUSTER, "client", InstanceType.SPECTATOR, HOSTS);
        spectator.connect();
        data = spectator.getHelixDataAccessor();
    }

    public static void main(String[] arguments) throws Exception {
        HelixManager participant = HelixManagerFactory.getZKHelixManager(CLUSTER, arguments[0], InstanceType.PARTICIPANT, HOSTS);
        participant.getStateMachineEngine().registerStateModelFactory(OnlineOfflineSMD.name, new OnlineOfflineStateModelFactory());
        participant.connect();
        HelixManagerFactory.getZKHelixManager(CLUSTER, arguments[0], InstanceType.CONTROLLER, HOSTS).connect();
        Thread.currentThread().join();
    }

    void write(String item) {
        admin.addResource(CLUSTER, item, 3, OnlineOfflineSMD.name, "FULL_AUTO");
        admin.rebalance(CLUSTER, item, 1);
    }

    void read(Consumer<String> intact) {
        var served = participants().stream().map(node -> Map.of(node, "ONLINE")).toList();
        for (HelixProperty view : data.getChildValues(data.keyBuilder().externalViews(), true)) {
            var partitions = view.getRecord().getMapFields().values();
            if (partitions.size() == 3 && served.containsAll(partitions)) {
                intact.accept(view.getId());
            }
        }
    }

    List<String> participants() {
        return data.getChildNames(data.keyBuilder().liveInstances());
    }

    Object command(String name) {
        return name.equals("controller") ? data.getProperty(data.keyBuilder().controllerLeader()).getId() : participants();
    }
}
