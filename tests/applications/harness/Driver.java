// Runs an application's Java client: java Driver SUBCLASS. Answers each line of stdin with "ok RESULT" or "error TEXT".

import java.io.PrintStream;
import java.util.Scanner;
import java.util.StringJoiner;
import java.util.function.Consumer;

public abstract class Driver {
    static final String HOSTS = System.getProperty("hosts");

    abstract void write(String item) throws Exception;

    abstract void read(Consumer<String> intact) throws Exception;

    /** Runs a command of the failover, such as finding the active process. */
    abstract Object command(String name) throws Exception;

    public static void main(String[] arguments) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err);
        Driver driver = null;
        for (Scanner input = new Scanner(System.in); input.hasNextLine();) {
            String[] words = input.nextLine().split(" ");
            StringJoiner answer = new StringJoiner(" ").add("ok");
            try {
                if (driver == null) {
                    driver = (Driver) Class.forName(arguments[0]).getDeclaredConstructor().newInstance();
                }
                switch (words[0]) {
                    case "write" -> driver.write(words[1]);
                    case "read" -> driver.read(answer::add);
                    default -> answer.add(driver.command(words[0]).toString());
                }
                answers.println(answer);
            } catch (Exception | LinkageError error) {
                error.printStackTrace();
                answers.println("error " + error.toString().replace('\n', ' '));
            }
        }
    }
}
