// A platform thread and a virtual thread wait for a monitor that the main thread keeps.
public class Stuck {
    static synchronized void enter() {}

    static void enterVirtually() {
        enter();
    }

    public static synchronized void main(String[] arguments) throws InterruptedException {
        Thread.ofPlatform().start(Stuck::enter);
        Thread.ofVirtual().start(Stuck::enterVirtually);
        Thread.sleep(Long.MAX_VALUE);
    }
}
